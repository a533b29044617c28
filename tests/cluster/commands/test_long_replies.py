"""Replies of thousands of values, compared with Redis."""

from pathlib import Path

from tests.cluster.kit import running_cluster
from tests.support.raw_client import RawClient, request
from tests.support.redis_server import running_redis_cluster

COUNT = 5000
NUMBERS = [b"%d" % number for number in range(1, COUNT + 1)]
FILLING = [
    request(b"RPUSH", b"{t}list", *NUMBERS),
    request(b"ZADD", b"{t}zset", *(word for number in NUMBERS for word in (number, number))),
    request(b"SET", b"{t}text", b"0123456789" * 200_000),
    request(b"SET", b"{t}one", b"".join(NUMBERS[:900])),
    request(b"SET", b"{t}other", b"".join(NUMBERS[300:1500:2])),
    *(request(b"XADD", b"{t}stream", number, b"field", number) for number in NUMBERS),
    request(b"XADD", b"{t}short", b"1", b"field", b"value"),
    request(b"XGROUP", b"CREATE", b"{t}stream", b"g", b"0"),
    request(b"XGROUP", b"CREATE", b"{t}short", b"g", b"0"),
]
COMMANDS = """
LMPOP 2 {t}none {t}list RIGHT COUNT 4500
ZMPOP 1 {t}zset MAX COUNT 4500
XREAD STREAMS {t}short {t}stream 0 0
XREAD COUNT 4500 BLOCK 9000 STREAMS {t}stream 7
XREADGROUP GROUP g c STREAMS {t}stream {t}short > >
XREADGROUP GROUP g c COUNT 4500 BLOCK 9000 STREAMS {t}stream {t}short 100 0
XAUTOCLAIM {t}stream g d 0 20 COUNT 4500
XRANGE {t}stream 5 + COUNT 4500
XREVRANGE {t}stream + -
XPENDING {t}stream g
XGROUP DELCONSUMER {t}stream g c
GET {t}text
LCS {t}one {t}other IDX WITHMATCHLEN
LCS {t}one {t}other
BLMPOP 9 1 {t}list LEFT COUNT 4500
EXISTS {t}list {t}zset {t}stream
"""


def test_long_replies_are_those_of_redis_byte_for_byte(tmp_path: Path) -> None:
    (tmp_path / "redis").mkdir()
    with running_redis_cluster(tmp_path / "redis") as port, running_cluster(tmp_path, 1) as cluster:
        for protocol in (b"2", b"3"):
            answers = []
            for each in (port, cluster[1].client_port):
                with RawClient(each, seconds=60) as client:
                    client.command(b"HELLO", protocol)
                    client.command(b"FLUSHALL")
                    client.send(b"".join(FILLING))
                    found = [client.reply() for _ in FILLING]
                    lines = COMMANDS.strip().encode().splitlines()
                    answers.append(found + [client.command(*line.split()) for line in lines])
            for line, expected, ours in zip(
                ["filling"] * len(FILLING) + COMMANDS.strip().splitlines(), *answers, strict=True
            ):
                assert ours == expected, f"RESP{protocol.decode()} {line}"
