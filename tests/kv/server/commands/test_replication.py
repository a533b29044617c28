"""WAIT, WAITAOF and ROLE."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kv.fake_front_end import serving
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_cluster


@pytest.fixture
def client() -> Iterator[RawClient]:
    with serving() as server, RawClient(server.port) as connected:
        yield connected


def test_what_was_written_is_on_a_majority_of_three(client: RawClient) -> None:
    client.command(b"SET", b"k", b"v")
    assert client.command(b"WAIT", b"2", b"0") == b":1\r\n", "two of three, one of them the leader"
    assert client.command(b"WAITAOF", b"1", b"1", b"0") == b"*2\r\n:1\r\n:1\r\n"


def test_the_role_is_that_of_info(client: RawClient) -> None:
    assert client.command(b"ROLE") == b"*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n"
    assert b"role:master" in client.command(b"INFO", b"replication")


@pytest.mark.slow
def test_errors_of_wait_are_those_of_redis(client: RawClient, tmp_path: Path) -> None:
    with running_redis_cluster(tmp_path) as port, RawClient(port) as theirs:
        for command in (b"WAIT x 0", b"WAIT 0 x", b"WAIT 0 -1", b"WAIT 0", b"ROLE x"):
            words = command.split()
            assert client.command(*words) == theirs.command(*words), command


@pytest.mark.parametrize(
    ("words", "error"),
    [
        (b"x 0 0", b"value is not an integer or out of range"),
        (b"2 0 0", b"value is out of range, value must between 0 and 1"),
        (b"0 x 0", b"value is not an integer or out of range"),
        (b"0 -1 0", b"value is out of range, must be positive"),
        (b"0 0 -1", b"timeout is negative"),
    ],
)
def test_wrong_numbers_for_waitaof_are_refused(
    client: RawClient, words: bytes, error: bytes
) -> None:
    assert client.command(b"WAITAOF", *words.split()) == b"-ERR " + error + b"\r\n"
