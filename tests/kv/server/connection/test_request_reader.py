"""Long reads give the same commands, whether they are parsed at once or in chunks."""

from functools import partial
from random import Random

from rafter_kv.server.connection.connection import RespConnection
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient, request


def receive_in_parts(connection: RespConnection, data: bytes, random: Random) -> None:
    while data:
        length = random.choice([1, 7, 8193, 20_000, 300_000])
        connection.data_received(data[:length])
        data = data[length:]


def test_long_values_and_many_arguments_arrive_whole_however_they_are_cut() -> None:
    random = Random(1)
    with serving(FakeFrontEnd()) as server, RawClient(server.port) as client:
        client.command(b"PING")
        (connection,) = server.front_end.clients.connections.values()
        assert isinstance(connection, RespConnection)
        for _ in range(12):
            requests, replies = list[bytes](), list[bytes]()
            for _ in range(8):
                value = b"\r\n*1\r\n$3\r\n" * random.choice([0, 1, 819, 3000, 30_000])
                keys = [b"missing"] * random.choice([1, 70, 200])
                requests += request(b"ECHO", value), request(b"EXISTS", *keys)
                replies += b"$%d\r\n%b\r\n" % (len(value), value), b":0\r\n"
            server.call(partial(receive_in_parts, connection, b"".join(requests), random))
            assert [client.reply() for _ in replies] == replies
