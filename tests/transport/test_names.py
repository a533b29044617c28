"""Look-ups of host names, while name servers are slow or silent."""

import asyncio
import socket
import threading

import pytest

from rafter_transport.names import Resolver
from tests.support.name_server import SlowNames
from tests.support.waiting import until
from tests.transport.support import DEADLINE_SECONDS, QUICK, Peer, addresses, make_hello, run

LOOPS = pytest.mark.parametrize("loop_kind", ["asyncio", "uvloop"])


@LOOPS
@pytest.mark.slow
def test_a_look_up_does_not_use_up_the_time_for_connecting(
    loop_kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    SlowNames(monkeypatch, 0.3)

    async def main() -> None:
        nodes, hello = addresses(1, 2), make_hello(2)
        named = nodes | {2: ("two.test", nodes[2][1])}
        limits = QUICK._replace(connect_seconds=0.2)
        async with Peer(make_hello(1), named, limits=limits) as first, Peer(hello, {2: nodes[2]}):
            await until(lambda: bool(first.exchanger.nodes_forgetting_us()))

    run(loop_kind, main())


@LOOPS
def test_each_address_of_a_name_is_tried(loop_kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    SlowNames(monkeypatch, 0).addresses = ["127.0.0.2", "127.0.0.1"]

    async def main() -> None:
        nodes, hello = addresses(1, 2), make_hello(2)
        named = nodes | {2: ("two.test", nodes[2][1])}
        async with Peer(make_hello(1), named) as first, Peer(hello, {2: nodes[2]}):
            await until(lambda: bool(first.exchanger.nodes_forgetting_us()))

    run(loop_kind, main())


def test_silent_name_servers_hold_a_bounded_number_of_look_ups_and_no_caller(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    names, resolver = SlowNames(monkeypatch, DEADLINE_SECONDS), Resolver(2, seconds=0.01)

    async def main() -> None:
        for name in ["a.test", "b.test"] * 3:
            with pytest.raises(TimeoutError, match=f"{name} was not resolved within"):
                await resolver.look_up(name)
        with pytest.raises(OSError, match="2 other names await an answer"):
            await resolver.look_up("c.test")
        assert await resolver.look_up("::1") == ["::1"]
        await until(lambda: sorted(names.asked) == ["a.test", "b.test"])

    run("asyncio", main())
    waiting = [thread for thread in threading.enumerate() if thread.name == "rafter-look-up"]
    assert len(waiting) >= 2, "the loop has closed without them"
    names.released.set()
    for thread in waiting:
        thread.join()


@LOOPS
def test_callers_share_a_look_up_but_no_answer_is_kept(
    loop_kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    names, resolver = SlowNames(monkeypatch, DEADLINE_SECONDS), Resolver(1)

    async def main() -> None:
        leaving, staying = (asyncio.ensure_future(resolver.look_up("a.test")) for _ in range(2))
        await until(lambda: bool(names.asked))
        leaving.cancel()
        await asyncio.wait([leaving])
        names.released.set()
        assert (await staying, names.asked) == (["127.0.0.1"], ["a.test"])
        names.addresses = ["127.0.0.9"]
        assert await resolver.look_up("a.test") == ["127.0.0.9"]
        names.addresses = []
        with pytest.raises(socket.gaierror, match="not known"):
            await resolver.look_up("b.test")

    run(loop_kind, main())
