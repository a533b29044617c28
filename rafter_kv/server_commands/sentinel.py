"""SENTINEL: the discovery commands of Redis Sentinel. See docs/guides/failover.md."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.results import NO_ARRAY
from rafter_kv.server_commands.local_command import container, local

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rafter_kv.front_end.front_end import ClientConnection
    from rafter_kv.front_end.sentinel_view import SentinelNode, SentinelView
    from rafter_kv.results import Result

_SUBCOMMANDS: Final = (
    ("CKQUORUM", 3, "Checks that a majority of the nodes is ready."),
    ("GET-MASTER-ADDR-BY-NAME", 3, "Returns the address that clients should connect to."),
    ("MASTER", 3, "Returns the state of the master."),
    ("MASTERS", 2, "Returns a list with the state of the master."),
    ("MYID", 2, "Returns the ID of this node."),
    ("REPLICAS", 3, "Returns an empty list: every node accepts writes."),
    ("SENTINELS", 3, "Returns the other nodes that are ready."),
    ("SLAVES", 3, "An alias of SENTINEL REPLICAS."),
)
HELP: Final = tuple(
    line
    for name, arity, summary in _SUBCOMMANDS
    for line in (f"{name} <master-name>" if arity == 3 else name, f"    {summary}")
)


def sentinel_reply(view: SentinelView, command: list[bytes], *, is_dedicated: bool) -> Result:
    """Answer a valid subcommand other than HELP.

    Other sentinels are listed with the same kind of port that was asked, `is_dedicated` or not,
    because the two kinds have different passwords.
    """
    name, master = command[1].upper(), view.master
    if name == b"MYID":
        return view.run_id.encode()
    if name == b"MASTERS":
        return [] if master is None else [_master(view, master)]
    is_known = command[2] == view.name.encode()
    if name == b"GET-MASTER-ADDR-BY-NAME":
        if master is None or view.is_down or not is_known:
            return [NO_ARRAY]
        return [master.host.encode(), b"%d" % master.port]
    if master is None or not is_known:
        return "-ERR No such master with that name"
    if name == b"MASTER":
        return _master(view, master)
    if name == b"SENTINELS":
        return [
            _instance(view, node, {"port": port, "flags": "sentinel"})
            for node in view.others
            if (port := node.sentinel_port if is_dedicated else node.port)
        ]
    return _check_quorum(view) if name == b"CKQUORUM" else []


def _master(view: SentinelView, master: SentinelNode) -> Result:
    fields = {
        "name": view.name,
        "flags": "s_down,master,disconnected" if view.is_down else "master",
        "role-reported": "master",
        "config-epoch": view.epoch,
        "num-slaves": 0,
        "num-other-sentinels": len(view.others),
        "quorum": view.quorum,
    }
    return _instance(view, master, fields)


def _instance(view: SentinelView, node: SentinelNode, fields: Mapping[str, object]) -> Result:
    common = {
        "name": node.run_id,
        "ip": node.host,
        "port": node.port,
        "runid": node.run_id,
        "flags": "",
        "down-after-milliseconds": view.down_after_ms,
    }
    return {name.encode(): str(value).encode() for name, value in {**common, **fields}.items()}


def _check_quorum(view: SentinelView) -> str:
    count = len(view.others) + 1
    if count >= view.quorum:
        return f"+OK {count} usable Sentinels. Quorum and failover authorization can be reached"
    return (
        f"-NOQUORUM {count} usable Sentinels. Not enough available Sentinels to reach the majority "
        "and authorize a failover"
    )


def _answer(connection: ClientConnection, command: list[bytes]) -> Result:
    return sentinel_reply(connection.front_end.clients.sentinel, command, is_dedicated=False)


SENTINEL: Final = container(
    "SENTINEL",
    "A container for Redis Sentinel commands.",
    HELP,
    tuple(
        local(
            f"SENTINEL|{name}",
            arity,
            _answer,
            summary,
            since="2.8.4",
            flags=("noscript", "loading", "stale"),
            categories=("connection",),
        )
        for name, arity, summary in _SUBCOMMANDS
    ),
    since="2.8.4",
)
