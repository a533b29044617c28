"""EVAL, FCALL, SCRIPT and FUNCTION. `rafter_kv.data.lua_runtime` executes them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.data.command_spec import Routing
from rafter_kv.data.commands.combining import any_true, first
from rafter_kv.data.commands.declare import (
    ALL_SUCCEEDED,
    EVERY_SHARD,
    MOVABLE,
    NONE,
    ONE,
    READ,
    VARIES_IN_ORDER,
    counted_keys,
    data_commands,
)
from rafter_kv.data.rdb.payload import format_level

if TYPE_CHECKING:
    from rafter_kv.data.state.keyspace import KeySpace
    from rafter_kv.results import Arguments, Result

_RUN: Final = ("noscript", "stale", "skip_monitor", "no_mandatory_keys", MOVABLE)
_RUN_READ: Final = ("readonly", *_RUN)
_SCRIPT: Final = ("noscript",)
_WRITE: Final = ("write", "noscript")
_GROW: Final = ("write", "denyoom", "noscript")
_EVERY_NODE: Final = ("request_policy:all_nodes", *ALL_SUCCEEDED)
_BY_SCRIPT: Final = "Depends on the script that is executed."
_BY_FUNCTION: Final = "Depends on the function that is executed."
_KEYS: Final = counted_keys(2)
_ENDS: Final = "A script that reaches a [limit](scripts.md#limits) is stopped and changes nothing."


LOW_MEMORY: Final = {
    b"RAFTER.LOW.EVAL": b"EVAL",
    b"RAFTER.LOW.EVALSHA": b"EVALSHA",
    b"RAFTER.LOW.FCALL": b"FCALL",
}
"""The names that a leader substitutes while a node is out of memory; clients cannot send them.
Such a script may not start with a write that needs memory."""

LOGGED_SCRIPTS: Final = frozenset((*LOW_MEMORY, *LOW_MEMORY.values()))
"""The commands that run a script at all replicas, at feature level 1."""

command: Final = data_commands(group="scripting", positions=NONE)


@command(b"RAFTER.SCRIPT", 2, READ, "7.2.4",
         "Returns a script's source by SHA-1, or FUNCTION DUMP for an empty name.",
         positions=ONE)  # fmt: skip
@command(b"EVAL", -3, _RUN, "2.6.0", "Executes a script.", _BY_SCRIPT, find_keys=_KEYS,
         is_write=True, differs=_ENDS)  # fmt: skip
@command(b"EVALSHA", -3, _RUN, "2.6.0", "Executes a cached script by its SHA-1.", _BY_SCRIPT,
         find_keys=_KEYS, is_write=True)  # fmt: skip
@command(b"EVAL_RO", -3, _RUN_READ, "7.0.0", "Executes a read-only script.", _BY_SCRIPT,
         find_keys=_KEYS)  # fmt: skip
@command(b"EVALSHA_RO", -3, _RUN_READ, "7.0.0", "Executes a cached read-only script by its SHA-1.",
         _BY_SCRIPT, find_keys=_KEYS)  # fmt: skip
@command(b"FCALL", -3, _RUN, "7.0.0", "Executes a function.", _BY_FUNCTION, find_keys=_KEYS,
         is_write=True)  # fmt: skip
@command(b"FCALL_RO", -3, _RUN_READ, "7.0.0", "Executes a read-only function.", _BY_FUNCTION,
         find_keys=_KEYS)  # fmt: skip
@command(b"SCRIPT|EXISTS", -3, _SCRIPT, "2.6.0", "Checks which scripts are in the script cache.",
         "O(N) where N is the number of scripts asked for.", routing=Routing.ALL_GROUPS,
         combine=any_true, tips=(*EVERY_SHARD, "response_policy:agg_logical_and"))  # fmt: skip
@command(b"SCRIPT|FLUSH", -2, _SCRIPT, "2.6.0", "Empties the script cache.",
         "O(N) where N is the number of scripts.", routing=Routing.ALL_GROUPS, tips=_EVERY_NODE,
         is_write=True, combine=first)  # fmt: skip
@command(b"SCRIPT|LOAD", 3, (*_SCRIPT, "stale"), "2.6.0", "Caches a script and returns its SHA-1.",
         "O(N) where N is the length of the script.", routing=Routing.ALL_GROUPS, tips=_EVERY_NODE,
         is_write=True, combine=first,
         differs="Each group caches up to 10,000 scripts and 16 MiB, and evicts the least recently "
                 "used, those of `EVAL` first.")  # fmt: skip
@command(b"FUNCTION|DELETE", 3, _WRITE, "7.0.0", "Deletes a library of functions.",
         routing=Routing.ALL_GROUPS, tips=(*EVERY_SHARD, *ALL_SUCCEEDED),
         combine=first)  # fmt: skip
@command(b"FUNCTION|DUMP", 2, _SCRIPT, "7.0.0", "Returns all libraries in serialized form.",
         "O(N) where N is the number of functions.", routing=Routing.ANY_GROUP,
         combine=first)  # fmt: skip
@command(b"FUNCTION|FLUSH", -2, _WRITE, "7.0.0", "Deletes all libraries.",
         "O(N) where N is the number of functions.", routing=Routing.ALL_GROUPS,
         tips=(*EVERY_SHARD, *ALL_SUCCEEDED), combine=first)  # fmt: skip
@command(b"FUNCTION|LIST", -2, _SCRIPT, "7.0.0", "Returns the libraries and their functions.",
         "O(N) where N is the number of functions.", routing=Routing.ANY_GROUP,
         tips=VARIES_IN_ORDER, combine=first)  # fmt: skip
@command(b"FUNCTION|LOAD", -3, _GROW, "7.0.0", "Adds a library of functions.",
         "O(1) (considering compilation time is redundant)", routing=Routing.ALL_GROUPS,
         tips=(*EVERY_SHARD, *ALL_SUCCEEDED),
         combine=first,
         differs="The code of a library runs again for each call: its functions share no "
                 "state.")  # fmt: skip
@command(b"FUNCTION|RESTORE", -3, _GROW, "7.0.0", "Restores libraries serialized by FUNCTION DUMP.",
         "O(N) where N is the number of functions.", routing=Routing.ALL_GROUPS,
         tips=(*EVERY_SHARD, *ALL_SUCCEEDED),
         find_level=lambda arguments: format_level(arguments[2]), combine=first)  # fmt: skip
@command(b"FUNCTION|STATS", 2, (*_SCRIPT, "allow_busy"), "7.0.0",
         "Returns the number of libraries and functions.", routing=Routing.ANY_GROUP,
         tips=("nondeterministic_output", *EVERY_SHARD, "response_policy:special"),
         combine=first)  # fmt: skip
def run(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """Run a script or function, or manage the stored ones."""
    host = keyspace.databases.script_host
    assert host is not None, "only state machines have scripts"
    return host.execute(keyspace, arguments, now_ms)


SOURCE: Final = b"RAFTER.SCRIPT"


RUNNING_SCRIPTS: Final = frozenset(spec.name for spec in command.specs if spec.find_keys)
"""The commands that run a script or a function."""
WITHOUT_KEYS: Final = frozenset(spec.name for spec in command.specs) - RUNNING_SCRIPTS
"""The commands that manage scripts and functions, and access no key."""
