"""Guests: processes without a peer port, which nodes know only while they are connected."""

import asyncio
import contextlib
import functools
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from rafter_core.features import FEATURE_LEVEL
from rafter_transport import Channel, Limits, Registry
from rafter_transport.dial import dial
from rafter_transport.handshake import (
    HandshakeRefusedError,
    Lane,
    Refusal,
    decode_answer,
    encode_hello,
)
from rafter_transport.limits import GUEST_BACKLOG_BYTES, GUEST_OTHER_BYTES
from rafter_transport.listener import CheckLogin
from rafter_transport.liveness import KEEPALIVE
from rafter_transport.registry import LOGIN, NodeInfo
from rafter_transport.tls import GUEST, PeerTls
from tests.support.waiting import until
from tests.transport.support import (
    HOST,
    QUICK,
    LogRecorder,
    Peer,
    RawPeer,
    addresses,
    make_hello,
    run,
)
from tests.transport.tls_support import Authority

ID = 40_000
Nodes = dict[int, tuple[str, int]]
hello_of = functools.partial(make_hello, feature_level=FEATURE_LEVEL)


def admit_all(_challenge: bytes, _login: bytes) -> None:
    return None


def admit_echo(challenge: bytes, login: bytes) -> Refusal | None:
    return None if login == b"echo " + challenge else Refusal(LOGIN, "wrong login")


def node_of(
    nodes: Nodes, shard: int = 0, shards: int = 1, check_login: CheckLogin = admit_all, **more: Any
) -> Peer:
    node = Peer(hello_of(1, shard, shards, feature_level=FEATURE_LEVEL + 1), nodes, **more)
    node.exchanger.serve_guests([Channel.REQUEST], check_login)
    return node


@contextlib.asynccontextmanager
async def guest_of(
    nodes: Nodes, number: int = ID, tls: PeerTls | None = None, **changes: Any
) -> AsyncIterator[Peer]:
    guest = Peer(hello_of(number, lane=Lane.GUEST, **changes), nodes, tls=tls)
    guest.exchanger.start_as_guest()
    try:
        yield guest
    finally:
        await guest.exchanger.close()


async def raw_guest(node: Peer, number: int = ID) -> RawPeer:
    """Connect a guest that reads only when the test does. Raises HandshakeRefusedError."""
    raw = await RawPeer.dial(node.port)
    raw.write(encode_hello(hello_of(number, lane=Lane.GUEST)))
    try:
        decode_answer(await raw.read())
    except HandshakeRefusedError:
        await raw.close()
        raise
    raw.write(KEEPALIVE)
    await node.until_up(number)
    return raw


def test_a_guest_exchanges_items_with_every_shard_and_leaves_no_trace() -> None:
    async def main() -> None:
        nodes = addresses(1, shards=2)
        async with node_of(nodes, 0, 2) as first, node_of(nodes, 1, 2) as second:
            async with guest_of(nodes) as guest:
                await second.until_up(ID)
                await guest.until_up(1, 1)
                guest.send(1, 1, Channel.REQUEST, "ask")
                second.send(ID, 0, Channel.REPLY, "answer")
                await until(lambda: guest.recorder.of(Channel.REPLY) == ["answer"])
                await until(lambda: second.recorder.of(Channel.REQUEST) == ["ask"])
                await first.until_up(ID)
                assert first.exchanger.guests[ID].peer_host == HOST
                assert first.registry.nodes() == guest.registry.nodes() == (1,)
                assert [*first.exchanger.present_hellos()] == [1]
            await second.until_down(ID)
            assert not second.exchanger.post(ID, 0, Channel.REPLY, "late")
            assert not second.exchanger.guests
            assert not second.exchanger.has_met(ID)
            assert not [*second.exchanger.peers()]

    run("uvloop", main())


@pytest.mark.parametrize("channel", [Channel.RAFT, Channel.CLUSTER_MAP])
def test_an_item_that_guests_may_not_send_closes_the_link(channel: Channel) -> None:
    async def main() -> None:
        nodes = addresses(1)
        async with node_of(nodes) as node, guest_of(nodes) as guest:
            await guest.until_up(1)
            guest.send(1, 0, channel, "item")
            await until(lambda: (ID, 0, False) in node.recorder.states)
            assert not node.recorder.items

    run("uvloop", main())


def test_a_guest_learns_that_another_guest_or_a_new_node_has_its_id() -> None:
    async def main() -> None:
        nodes = addresses(1)
        async with node_of(nodes) as node, guest_of(nodes) as first:
            await node.until_up(ID)
            async with guest_of(nodes, incarnation=7) as second:
                await until(second.exchanger.nodes_knowing_our_id)
            assert node.recorder.states == [(ID, 0, True)]
            node.exchanger.take_map([NodeInfo(ID, *addresses(ID)[ID])])
            await until(first.exchanger.nodes_knowing_our_id)

    run("uvloop", main())


def test_a_guest_that_connects_again_replaces_its_connection() -> None:
    async def main() -> None:
        async with node_of(addresses(1)) as node:
            old = await raw_guest(node)
            new = await raw_guest(node)
            await old.until_closed()
            await until(lambda: len(node.recorder.states) == 3)
            assert [is_up for *_, is_up in node.recorder.states] == [True, False, True]
            await old.close()
            await new.close()

    run("uvloop", main())


async def challenged(node: Peer, **changes: Any) -> tuple[RawPeer, bytes]:
    """Send the hello of a guest; return its connection, and the login that `admit_echo` wants."""
    raw = await RawPeer.dial(node.port)
    raw.write(encode_hello(hello_of(ID, lane=Lane.GUEST, **changes)))
    with pytest.raises(HandshakeRefusedError, match=r"if it runs rafter 0\.9\.0, upgrade") as asked:
        decode_answer(await raw.read())
    return raw, b"echo 1 0 " + asked.value.refusal.text.encode()


def test_a_guest_logs_in_at_each_shard_and_both_sides_report_a_wrong_login() -> None:
    async def main() -> None:
        nodes = addresses(1, shards=2)
        async with (
            node_of(nodes, 0, 2, admit_echo) as first,
            node_of(nodes, 1, 2, admit_echo) as second,
            guest_of(nodes) as guest,
        ):
            with LogRecorder() as log:
                await log.until('address=127.0.0.1 reason="wrong login"')
                await log.until("refused by the peer: wrong login")
            assert not first.exchanger.guests
            assert not guest.exchanger.has_found_stranger()
            guest.registry.make_login = lambda challenge: b"echo " + challenge
            await first.until_up(ID)
            await second.until_up(ID)

    run("uvloop", main())


def test_a_login_is_valid_only_on_its_own_connection() -> None:
    async def main() -> None:
        async with node_of(addresses(1), check_login=admit_echo) as node:
            (first, login), (second, _) = await challenged(node), await challenged(node)
            assert not node.exchanger.guests
            first.write(login)
            decode_answer(await first.read())
            second.write(login)
            with pytest.raises(HandshakeRefusedError, match="wrong login"):
                decode_answer(await second.read())
            await second.until_closed()
            assert [*node.exchanger.guests] == [ID]
            await first.close()
            await second.close()

    run("uvloop", main())


def test_an_id_that_is_taken_during_a_login_is_refused() -> None:
    async def main() -> None:
        async with node_of(addresses(1), check_login=admit_echo) as node:
            late, late_login = await challenged(node, incarnation=7)
            early, early_login = await challenged(node)
            early.write(early_login)
            decode_answer(await early.read())
            late.write(late_login)
            with pytest.raises(HandshakeRefusedError, match="is in use"):
                decode_answer(await late.read())
            await early.close()
            await late.close()

    run("uvloop", main())


def test_a_node_reports_a_guest_that_leaves_without_a_login() -> None:
    async def main() -> None:
        async with node_of(addresses(1), check_login=admit_echo) as node:
            with LogRecorder() as log:
                raw, _ = await challenged(node)
                await raw.close()
                assert "upgrade it" in await log.until("has not proved its login")
            assert node.exchanger.counters.handshakes_refused_total == 1

    run("uvloop", main())


def test_guests_have_a_connection_limit_of_their_own() -> None:
    async def main() -> None:
        nodes, limits = addresses(1, 2), QUICK._replace(connections_max=2, guests_max=3)
        async with node_of(nodes, limits=limits) as node:
            guests = [await raw_guest(node, ID + at) for at in range(3)]
            with pytest.raises(HandshakeRefusedError, match=r"raise peer\.gateways_max"):
                await raw_guest(node, ID + 3)
            async with Peer(hello_of(2), nodes) as other:
                await other.until_up(1)
            for guest in guests:
                await guest.close()

    assert Limits().guests_max >= 1000
    run("uvloop", main())


def test_little_waits_for_a_guest_that_does_not_read() -> None:
    async def main() -> None:
        async with node_of(addresses(1)) as node:
            frozen, item = await raw_guest(node), bytes(10_000)
            limits = {Channel.REPLY: GUEST_BACKLOG_BYTES, Channel.MESSAGES: GUEST_OTHER_BYTES}
            for channel, limit in limits.items():
                while node.exchanger.post(ID, 0, channel, item):
                    node.exchanger.flush()
                assert limit < node.exchanger.pending_bytes(ID, 0) < limit + 2 * len(item)
            await frozen.close()
            await node.until_down(ID)

    run("uvloop", main())


def test_long_replies_to_a_guest_leave_room_for_other_items() -> None:
    async def main() -> None:
        async with node_of(addresses(1)) as node:
            frozen, post = await raw_guest(node), node.exchanger.post
            assert post(ID, 0, Channel.REPLY, bytes(7 << 20))
            assert post(ID, 0, Channel.REPLY, bytes(12 << 20))
            assert not post(ID, 0, Channel.REPLY, b"waits")
            assert post(ID, 0, Channel.WAITING, b"wake up")
            assert node.exchanger.pending_bytes(ID, 0) < GUEST_BACKLOG_BYTES
            await frozen.close()
            await node.until_down(ID)

    run("uvloop", main())


def test_a_higher_level_shuts_older_guests_out_with_advice() -> None:
    async def main() -> None:
        nodes = addresses(1)
        async with node_of(nodes) as node, guest_of(nodes):
            await node.until_up(ID)
            with LogRecorder() as log:
                node.exchanger.raise_feature_level(FEATURE_LEVEL + 1)
                assert not node.exchanger.guests
                assert "install the version that node 1 runs" in await log.until("is too old")

    run("uvloop", main())


def test_a_guest_notices_a_node_that_has_lost_its_data() -> None:
    async def main() -> None:
        nodes = addresses(1)
        async with guest_of(nodes) as guest:
            async with node_of(nodes):
                await guest.until_up(1)
            await guest.until_down(1)
            assert not guest.exchanger.has_found_stranger()
            emptied = Peer(hello_of(1, incarnation=5), nodes)
            emptied.exchanger.serve_guests([], admit_all)
            async with emptied:
                await until(guest.exchanger.has_found_stranger)

    run("uvloop", main())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "lane", "number", "is_accepted"),
    [
        ("node-gateway", Lane.GUEST, ID, True),
        ("node-gateway", Lane.EXCHANGE, 2, False),
        ("node-gateway", Lane.EXPRESS, 2, False),
        (f"node-{ID}", Lane.GUEST, ID, False),
    ],
)
def test_the_certificate_of_gateways_opens_their_lane_and_no_other(
    tmp_path: Path, name: str, lane: Lane, number: int, is_accepted: bool
) -> None:
    async def main() -> None:
        authority, nodes = Authority(tmp_path), addresses(1, 2)
        tls = PeerTls(GUEST if name == "node-gateway" else ID, authority.files(name))
        async with node_of(nodes, check_login=admit_echo, tls=authority.tls(1)) as node:
            dialling = dial(
                1, 0, lane, hello=hello_of(number), registry=Registry(2, nodes), limits=QUICK,
                tls=tls, on_lost=lambda _: None, loop=asyncio.get_running_loop(),
            )  # fmt: skip
            if is_accepted:
                link, _ = await dialling
                assert [*node.exchanger.guests] == [ID]
                link.abort()
                await link.lost
            else:
                with pytest.raises(HandshakeRefusedError, match="the certificate is not that of"):
                    await dialling

    run("uvloop", main())
