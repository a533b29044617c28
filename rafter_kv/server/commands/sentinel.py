"""SENTINEL: the discovery commands of Redis Sentinel. See docs/guides/failover.md."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.resp.marked_values import Encoded
from rafter_kv.results import NO_ARRAY
from rafter_kv.server.commands.local_command import NO_SCRIPT, server_commands

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rafter_kv.results import Result
    from rafter_kv.server.front_end.discovery.sentinel_view import SentinelNode, SentinelView
    from rafter_kv.server.front_end.front_end import ClientConnection

local: Final = server_commands(group="server", categories=("connection",))


def is_unanswerable(view: SentinelView, command: list[bytes]) -> bool:
    """Return whether a command looks up the master on a node that knows no usable one.

    The caller closes the connection. No reply makes all clients try the next sentinel: some take
    nil, an error or the flag `s_down` as final.
    """
    return (
        view.is_down
        and command[2:] == [view.name.encode()]
        and command[0].upper() == b"SENTINEL"
        and command[1].upper()
        in (b"GET-MASTER-ADDR-BY-NAME", b"MASTER", b"SENTINELS", b"REPLICAS", b"SLAVES")
    )


def sentinel_reply(view: SentinelView, command: list[bytes], *, is_dedicated: bool) -> Result:
    """Answer a valid subcommand other than HELP, unless it `is_unanswerable`.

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
        if master is None or not is_known:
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


@local(b"SENTINEL|CKQUORUM", 3, NO_SCRIPT, "2.8.4", "Checks that a majority of the nodes is ready.")
@local(b"SENTINEL|GET-MASTER-ADDR-BY-NAME", 3, NO_SCRIPT, "2.8.4",
       "Returns the address that clients should connect to.")  # fmt: skip
@local(b"SENTINEL|MASTER", 3, NO_SCRIPT, "2.8.4", "Returns the state of the master.")
@local(b"SENTINEL|MASTERS", 2, NO_SCRIPT, "2.8.4", "Returns a list with the state of the master.")
@local(b"SENTINEL|MYID", 2, NO_SCRIPT, "2.8.4", "Returns the ID of this node.")
@local(b"SENTINEL|REPLICAS", 3, NO_SCRIPT, "2.8.4",
       "Returns an empty list: every node accepts writes.")  # fmt: skip
@local(b"SENTINEL|SENTINELS", 3, NO_SCRIPT, "2.8.4", "Returns the other nodes that are ready.")
@local(b"SENTINEL|SLAVES", 3, NO_SCRIPT, "2.8.4", "Deprecated alias of SENTINEL REPLICAS.")
def _answer(connection: ClientConnection, command: list[bytes]) -> Result:
    view = connection.front_end.clients.sentinel
    if is_unanswerable(view, command):
        connection.quit()
        return Encoded(b"")
    return sentinel_reply(view, command, is_dedicated=False)


HELP: Final = tuple(
    line
    for spec in reversed(local.specs)
    for line in (
        spec.name.decode().partition("|")[2] + (" <master-name>" if spec.arity == 3 else ""),
        f"    {spec.summary}",
    )
)
local.container(b"SENTINEL", "2.8.4", "Redis Sentinel", HELP)
