"""The Redis modules whose commands are built in. Libraries look for them before they use those."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from rafter_core.features import BLOOM_LEVEL, JSON_LEVEL, SEARCH_LEVEL
from rafter_kv.data.commands.declare import VARIES_IN_ORDER
from rafter_kv.server.commands.local_command import server_commands

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection, FrontEnd


class Module(NamedTuple):
    """A module, as Redis reports it."""

    name: str
    version: int
    prefix: bytes
    """Of the names of its commands."""
    level: int
    """The feature level of its commands. Below it, the module is not reported."""


MODULES: Final = (
    Module("ReJSON", 20800, b"JSON.", JSON_LEVEL),
    Module("search", 21000, b"FT.", SEARCH_LEVEL),
    Module("bf", 20800, b"BF.", BLOOM_LEVEL),
)

local: Final = server_commands(group="server")


def _usable(front_end: FrontEnd) -> list[Module]:
    return [module for module in MODULES if module.level <= front_end.feature_level]


def module_list(front_end: FrontEnd) -> Result:
    """Return the modules as MODULE LIST and HELLO report them."""
    return [
        {b"name": module.name.encode(), b"ver": module.version, b"path": b"", b"args": []}
        for module in _usable(front_end)
    ]


def module_info(front_end: FrontEnd) -> list[tuple[str, object]]:
    """Return the fields of INFO modules, which all have the same name."""
    rest = "api=1,filters=0,usedby=[],using=[],options=[]"
    return [
        ("module", f"name={module.name},ver={module.version},{rest}")
        for module in _usable(front_end)
    ]


@local(b"MODULE|LIST", 2, ("admin", "noscript"), "4.0.0",
       "Returns the modules whose commands are built in.", tips=VARIES_IN_ORDER)  # fmt: skip
def _list(connection: ClientConnection, _command: list[bytes]) -> Result:
    return module_list(connection.front_end)


_HELP: Final = (
    "LIST",
    "    Return the modules whose commands are built in.",
)
local.container(b"MODULE", "4.0.0", "module", _HELP)
