"""The Redis modules whose commands are built in. Libraries look for them before they use those."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from rafter_kv.data.commands.declare import VARIES_IN_ORDER
from rafter_kv.server.commands.local_command import server_commands

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection


class Module(NamedTuple):
    """A module, as Redis reports it."""

    name: str
    version: int
    prefix: bytes
    """Of the names of its commands."""


MODULES: Final = (
    Module("ReJSON", 20800, b"JSON."),
    Module("search", 21000, b"FT."),
    Module("bf", 20800, b"BF."),
)

local: Final = server_commands(group="server")


def module_list() -> Result:
    """Return the modules as MODULE LIST and HELLO report them."""
    return [
        {b"name": module.name.encode(), b"ver": module.version, b"path": b"", b"args": []}
        for module in MODULES
    ]


def module_info() -> list[tuple[str, object]]:
    """Return the fields of INFO modules, which all have the same name."""
    rest = "api=1,filters=0,usedby=[],using=[],options=[]"
    return [("module", f"name={module.name},ver={module.version},{rest}") for module in MODULES]


@local(b"MODULE|LIST", 2, ("admin", "noscript"), "4.0.0",
       "Returns the modules whose commands are built in.", tips=VARIES_IN_ORDER)  # fmt: skip
def _list(_connection: ClientConnection, _command: list[bytes]) -> Result:
    return module_list()


_HELP: Final = (
    "LIST",
    "    Return the modules whose commands are built in.",
)
local.container(b"MODULE", "4.0.0", "module", _HELP)
