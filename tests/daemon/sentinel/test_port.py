"""The dedicated Sentinel port, on a transport that records what is written."""

import asyncio
import itertools
from collections.abc import Callable

import pytest

from rafter_core.slices import Slices
from rafter_kv.server.front_end.discovery.sentinel_view import SentinelView
from rafter_kv.server.front_end.front_end import ClientRegistry
from rafter_kv.server.front_end.overload.turns import CLIENTS_TURN_SECONDS, Turns
from rafterd.sentinel.port import SUBSCRIPTIONS_MAX, SentinelPort
from tests.daemon.engine_bench import run
from tests.kv.fake_front_end import SENTINEL_VIEW
from tests.support.waiting import until


class Client(asyncio.Transport):
    def __init__(self, port: SentinelPort) -> None:
        super().__init__()
        self.output = b""
        self.is_closed = self.is_paused = False
        self.protocol = port.connect()
        self.protocol.connection_made(self)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.output += data

    def close(self) -> None:
        self.is_closed = True

    def is_closing(self) -> bool:
        return self.is_closed

    def pause_reading(self) -> None:
        self.is_paused = True

    def resume_reading(self) -> None:
        self.is_paused = False

    def ask(self, line: bytes) -> bytes:
        self.output = b""
        self.protocol.data_received(line + b"\r\n")
        return self.output


def make_port(
    login: str = "", connections_max: int = 2, now_seconds: Callable[[], float] = float
) -> SentinelPort:
    slices = Slices(lambda step: asyncio.get_running_loop().call_soon(step), print, now_seconds)
    clients = ClientRegistry(connections_max)
    clients.sentinel = SENTINEL_VIEW
    return SentinelPort(clients, login, Turns(slices), lambda _: False)


@pytest.mark.parametrize(
    ("line", "part"),
    [
        (b"GET k", b"-ERR unknown command"),
        (b"PUBLISH +switch-master x", b"-ERR unknown command"),
        (b"CLIENT KILL ID 1", b"-ERR unknown subcommand"),
        (b"SENTINEL", b"-ERR wrong number"),
        (b"SENTINEL MASTER", b"-ERR wrong number"),
        (b"SENTINEL HELP", b"+CKQUORUM <master-name>"),
        (b"sentinel sentinels mymaster", b"26379"),
        (b"ROLE", b"sentinel\r\n*1\r\n$8\r\nmymaster"),
        (b"INFO", b"name=mymaster,status=ok,address=one:7379,slaves=0,sentinels=3"),
        (b"HELLO 4", b"-NOPROTO"),
        (b"AUTH anything", b"+OK"),
        (b"*1\r\n$99999", b"-ERR Protocol error"),
    ],
)
def test_it_answers_as_a_sentinel_and_reaches_no_data(line: bytes, part: bytes) -> None:
    assert part in Client(make_port()).ask(line)


def test_a_password_is_required_and_a_wrong_one_ends_the_connection() -> None:
    async def main() -> None:
        port = make_port("right")
        good, bad = Client(port), Client(port)
        for line in (b"SENTINEL MASTERS", b"HELLO 3", b"SUBSCRIBE a"):
            assert good.ask(line).startswith(b"-NOAUTH")
        assert good.ask(b"HELLO 3 AUTH default right SETNAME a").startswith(b"%")
        assert good.ask(b"SENTINEL MASTERS").startswith(b"*1\r\n%")
        assert bad.ask(b"AUTH wrong\r\nAUTH right") == b""
        await until(bad.is_closing)
        assert bad.output.startswith(b"-WRONGPASS")

    run(main())


def test_a_switch_reaches_each_matching_subscription() -> None:
    port = make_port()
    client = Client(port)
    client.ask(b"SUBSCRIBE +switch-master +sdown\r\nPSUBSCRIBE * -*")
    port.publish(b"+switch-master", b"moved")
    assert client.output.count(b"moved") == 2
    assert client.ask(b"PUNSUBSCRIBE").endswith(b":2\r\n")
    port.publish(b"+switch-master", b"moved")
    assert client.output.count(b"moved") == 1


def test_connections_subscriptions_and_the_work_of_a_turn_are_bounded() -> None:
    async def main() -> None:
        port = make_port()
        client, _, refused = (Client(port) for _ in range(3))
        assert refused.output.startswith(b"-ERR max number")
        names = b" ".join(b"%d" % number for number in range(SUBSCRIPTIONS_MAX + 1))
        assert client.ask(b"SUBSCRIBE " + names).startswith(b"-ERR too many")
        assert client.ask(b"PING\r\n" * 1000).count(b"PONG") < 1000
        await until(lambda: not client.is_paused)
        assert client.output == b"+PONG\r\n" * 1000

    run(main())


def test_clients_that_ask_together_are_answered_over_several_iterations() -> None:
    async def main() -> None:
        clock = itertools.count(step=CLIENTS_TURN_SECONDS / 4)
        port = make_port(connections_max=100, now_seconds=clock.__next__)
        clients = [Client(port) for _ in range(100)]
        for client in clients:
            client.ask(b"PING")
        answered = 0
        while answered < len(clients):
            before, answered = answered, sum(each.output == b"+PONG\r\n" for each in clients)
            assert answered - before <= 10
            await asyncio.sleep(0)
        assert not any(each.is_paused for each in clients)

    run(main())


@pytest.mark.parametrize(
    "line", [b"HELLO 3", b"PING", b"PSUBSCRIBE *", b"SENTINEL get-master-addr-by-name mymaster"]
)
def test_a_node_without_a_master_drops_clients_but_answers_operators(line: bytes) -> None:
    port = make_port()
    port.clients.sentinel = SentinelView(master=SENTINEL_VIEW.master, quorum=2)
    client = Client(port)
    assert client.ask(b"SENTINEL CKQUORUM mymaster").startswith(b"-NOQUORUM")
    assert (client.ask(line), client.is_closed) == (b"", True)
