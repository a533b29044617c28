"""MEMORY and its node-level subcommands: STATS, DOCTOR, PURGE and MALLOC-STATS."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from rafter_kv.data.commands.declare import ALL_SUCCEEDED, EVERY_SHARD, VARIES
from rafter_kv.data.commands.inspection import MEMORY_HELP
from rafter_kv.resp.marked_values import Verbatim
from rafter_kv.results import OK
from rafter_kv.server.commands.local_command import server_commands
from rafter_kv.server.front_end.gateway import NEEDS_NODE

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

_KEYS: Final = re.compile(r"keys=([0-9]+)")
_NEVER: Final = (
    "startup.allocated", "replication.backlog", "clients.slaves", "aof.buffer", "lua.caches",
    "functions.caches",
)  # fmt: skip
"""Fields that do not apply to rafter, and are reported as 0."""
_FULL_PART: Final = 0.9
_LOOSE_FACTOR: Final = 1.5
_LOOSE_BYTES_MIN: Final = 256 << 20
_TIPS: Final = (*VARIES, *EVERY_SHARD, "response_policy:special")

local: Final = server_commands(group="server")


@local(b"MEMORY|STATS", 2, (), "4.0.0", "Returns the memory that the node uses.", tips=_TIPS,
       differs="Has no fields about hash tables and the allocator.")  # fmt: skip
def _stats(connection: ClientConnection, _command: list[bytes]) -> Result:
    if connection.front_end.clients.gateway is not None:
        return NEEDS_NODE
    info = connection.front_end.server_info()
    used, peak, resident, _ = _sizes(info)
    keys = sum(int(found[1]) for text in info.get("Keyspace", {}).values()
               if (found := _KEYS.match(str(text))))  # fmt: skip
    fields: dict[str, int | float] = {
        "peak.allocated": peak,
        "total.allocated": used,
        **dict.fromkeys(_NEVER, 0),
        "keys.count": keys,
        "keys.bytes-per-key": used // keys if keys else 0,
        "dataset.bytes": used,
        "peak.percentage": 100 * used / peak if peak else 0.0,
        "allocator.resident": resident,
        "fragmentation": resident / used if used else 0.0,
        "fragmentation.bytes": resident - used,
    }
    return {name.encode(): value for name, value in fields.items()}


def _sizes(info: Mapping[str, Mapping[str, object]]) -> tuple[int, int, int, int]:
    """Return the data size, its peak, the process memory and the limit (0 for none)."""
    memory = info.get("Memory", {})
    names = ("used_memory", "used_memory_peak", "used_memory_rss", "maxmemory")
    used, peak, resident, limit = (int(str(memory.get(name, 0))) for name in names)
    return used, peak, resident, limit


@local(b"MEMORY|DOCTOR", 2, (), "4.0.0", "Returns a report about the memory of the node.",
       tips=_TIPS)  # fmt: skip
def _doctor(connection: ClientConnection, _command: list[bytes]) -> Result:
    if connection.front_end.clients.gateway is not None:
        return NEEDS_NODE
    used, _, resident, limit = _sizes(connection.front_end.server_info())
    found = []
    if limit and used > _FULL_PART * limit:
        found.append(
            f"The data take {used >> 20} MiB, near the limit of {limit >> 20} MiB: writes will be "
            "refused. Remove keys, or raise node.maxmemory."
        )
    if not limit:
        found.append(
            "There is no limit: the system ends the node when the machine has no memory left. Set "
            "node.maxmemory."
        )
    if resident - used > _LOOSE_BYTES_MIN and resident > _LOOSE_FACTOR * used:
        found.append(
            f"The processes take {resident >> 20} MiB for {used >> 20} MiB of data. They keep what "
            "was freed for new data; a restart gives it back."
        )
    text = "\n".join(f"- {line}" for line in found) or "Nothing is wrong with the memory."
    return Verbatim(f"{text}\n".encode())


@local(b"MEMORY|PURGE", 2, (), "4.0.0", "Accepted for compatibility.",
       tips=(*EVERY_SHARD, *ALL_SUCCEEDED))  # fmt: skip
def _purge(_connection: ClientConnection, _command: list[bytes]) -> Result:
    return OK


@local(b"MEMORY|MALLOC-STATS", 2, (), "4.0.0",
       "Reports that allocator statistics are not available.", tips=_TIPS)  # fmt: skip
def _malloc_stats(_connection: ClientConnection, _command: list[bytes]) -> Result:
    return Verbatim(b"Stats not supported for the current allocator")


_HELP: Final = (
    "DOCTOR",
    "    Return memory problems reports.",
    "MALLOC-STATS",
    "    Return internal statistics report from the memory allocator. There is none.",
    "PURGE",
    "    Accepted; does nothing.",
    "STATS",
    "    Return information about the memory usage of the server.",
)
local.container(b"MEMORY", "4.0.0", "memory diagnostics", (*_HELP, *MEMORY_HELP))
