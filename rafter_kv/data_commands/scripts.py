"""EVAL, FCALL and what keeps scripts and functions. `rafter_kv.scripting` executes them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.command_spec import Routing
from rafter_kv.data_commands.rows import (
    ALL_SUCCEEDED,
    EVERY_SHARD,
    MOVABLE,
    NONE,
    READ,
    VARIES_IN_ORDER,
    Row,
    counted_keys,
)

if TYPE_CHECKING:
    from rafter_kv.results import Arguments, Result
    from rafter_kv.state.keyspace import KeySpace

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

RUNNING_SCRIPTS: Final = frozenset(
    (b"EVAL", b"EVALSHA", b"EVAL_RO", b"EVALSHA_RO", b"FCALL", b"FCALL_RO")
)
"""The commands that run a script or a function."""

LOW_MEMORY: Final = {
    b"RAFTER.LOW.EVAL": b"EVAL",
    b"RAFTER.LOW.EVALSHA": b"EVALSHA",
    b"RAFTER.LOW.FCALL": b"FCALL",
}
"""What a leader puts in place of commands while a node has no memory left; no client can send it.
Such a script may not begin with a write that needs more."""

LOGGED_SCRIPTS: Final = frozenset((*LOW_MEMORY, *LOW_MEMORY.values()))
"""The commands that run a script at all replicas, at feature level 1."""


def run(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """Run a script or a function, or change or list those that are kept."""
    host = keyspace.databases.script_host
    assert host is not None, "only state machines have scripts"
    return host.execute(keyspace, arguments, now_ms)


SOURCE: Final = b"RAFTER.SCRIPT"

ROWS: Final = (
    Row("RAFTER.SCRIPT", 2, READ, run, "7.2.4",
        "Returns the source of a script by its SHA-1; for an empty name all libraries, as "
        "FUNCTION DUMP does."),
    Row("EVAL", -3, _RUN, run, "2.6.0", "Executes a script.", _BY_SCRIPT, NONE, Routing.TOGETHER,
        _KEYS, is_logged=True, differs=_ENDS),
    Row("EVALSHA", -3, _RUN, run, "2.6.0", "Executes a script that is kept, by its SHA-1.",
        _BY_SCRIPT, NONE, Routing.TOGETHER, _KEYS, is_logged=True),
    Row("EVAL_RO", -3, _RUN_READ, run, "7.0.0", "Executes a script that only reads.",
        _BY_SCRIPT, NONE, Routing.TOGETHER, _KEYS),
    Row("EVALSHA_RO", -3, _RUN_READ, run, "7.0.0",
        "Executes a script that is kept and only reads, by its SHA-1.",
        _BY_SCRIPT, NONE, Routing.TOGETHER, _KEYS),
    Row("FCALL", -3, _RUN, run, "7.0.0", "Executes a function.", _BY_FUNCTION, NONE,
        Routing.TOGETHER, _KEYS, is_logged=True),
    Row("FCALL_RO", -3, _RUN_READ, run, "7.0.0", "Executes a function that only reads.",
        _BY_FUNCTION, NONE, Routing.TOGETHER, _KEYS),
)  # fmt: skip

SUBCOMMAND_ROWS: Final = (
    Row("SCRIPT|EXISTS", -3, _SCRIPT, run, "2.6.0", "Tells which scripts are kept, by SHA-1.",
        "O(N) where N is the number of scripts asked for.", NONE, Routing.ANY_TRUE,
        tips=(*EVERY_SHARD, "response_policy:agg_logical_and")),
    Row("SCRIPT|FLUSH", -2, _SCRIPT, run, "2.6.0", "Forgets all scripts.",
        "O(N) where N is the number of scripts.", NONE, Routing.ALL_SAME, tips=_EVERY_NODE,
        is_logged=True),
    Row("SCRIPT|LOAD", 3, (*_SCRIPT, "stale"), run, "2.6.0",
        "Keeps a script, and returns its SHA-1.",
        "O(N) where N is the length of the script.", NONE, Routing.ALL_SAME, tips=_EVERY_NODE,
        is_logged=True,
        differs="Each group keeps 10,000 scripts and 16 MiB; those used last stay."),
    Row("FUNCTION|DELETE", 3, _WRITE, run, "7.0.0", "Deletes a library of functions.", "O(1)",
        NONE, Routing.ALL_SAME, tips=(*EVERY_SHARD, *ALL_SUCCEEDED)),
    Row("FUNCTION|DUMP", 2, _SCRIPT, run, "7.0.0", "Returns all libraries as one string.",
        "O(N) where N is the number of functions.", NONE, Routing.ANY_GROUP),
    Row("FUNCTION|FLUSH", -2, _WRITE, run, "7.0.0", "Deletes all libraries.",
        "O(N) where N is the number of functions.", NONE, Routing.ALL_SAME,
        tips=(*EVERY_SHARD, *ALL_SUCCEEDED)),
    Row("FUNCTION|LIST", -2, _SCRIPT, run, "7.0.0", "Returns the libraries and their functions.",
        "O(N) where N is the number of functions.", NONE, Routing.ANY_GROUP, tips=VARIES_IN_ORDER),
    Row("FUNCTION|LOAD", -3, _GROW, run, "7.0.0", "Adds a library of functions.",
        "O(1) (considering compilation time is redundant)", NONE, Routing.ALL_SAME,
        tips=(*EVERY_SHARD, *ALL_SUCCEEDED),
        differs="The code of a library runs again for each call: its functions share no state."),
    Row("FUNCTION|RESTORE", -3, _GROW, run, "7.0.0", "Adds the libraries of FUNCTION DUMP.",
        "O(N) where N is the number of functions.", NONE, Routing.ALL_SAME,
        tips=(*EVERY_SHARD, *ALL_SUCCEEDED)),
    Row("FUNCTION|STATS", 2, (*_SCRIPT, "allow_busy"), run, "7.0.0",
        "Returns the number of libraries and functions.", "O(1)", NONE, Routing.ANY_GROUP,
        tips=("nondeterministic_output", *EVERY_SHARD, "response_policy:special")),
)  # fmt: skip

WITHOUT_KEYS: Final = frozenset([SOURCE, *[row.name.encode() for row in SUBCOMMAND_ROWS]])
"""Commands that touch no key, though they name none."""
