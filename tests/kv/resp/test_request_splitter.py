"""Whole requests as clients write them are taken; all else is left, from its first byte on."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_kv.resp.request_splitter import split_requests

GET = b"*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n"


def split(data: bytes) -> tuple[list[list[bytes]], bytes]:
    commands: list[list[bytes]] = []
    end = split_requests(data, commands)
    return commands, data[end:]


def test_consecutive_requests_are_parsed() -> None:
    binary = b"*1\r\n$6\r\n\r\n*$\0\xff\r\n"
    empty = b"*2\r\n$4\r\nECHO\r\n$0\r\n\r\n"
    assert split(GET + binary + empty) == (
        [[b"GET", b"key"], [b"\r\n*$\0\xff"], [b"ECHO", b""]],
        b"",
    )


@pytest.mark.parametrize("length", range(len(GET)))
def test_an_incomplete_request_is_left_in_the_buffer(length: int) -> None:
    assert split(GET + GET[:length]) == ([[b"GET", b"key"]], GET[:length])


@pytest.mark.parametrize(
    "odd",
    [
        b"PING\r\n",
        b"\r\n",
        b"*0\r\n",
        b"*-1\r\n",
        b"*01\r\n$4\r\nPING\r\n",
        b"*+1\r\n$4\r\nPING\r\n",
        b"*\r\n",
        b"*1 \r\n$4\r\nPING\r\n",
        b"*1\r\n:4\r\n",
        b"*1\r\n$-1\r\n",
        b"*1\r\n$04\r\nPING\r\n",
        b"*1\r\n$4\r\nPING\n\r",
        b"*1\r\n$4\r\nPING..",
        b"*1\n$4\nPING\n",
        b"*1\r\n$99999999999999999999\r\n",
        b"*99999999999999999999\r\n",
    ],
)
def test_unusual_syntax_is_left_to_the_slow_parser(odd: bytes) -> None:
    assert split(odd + GET) == ([], odd + GET)
    assert split(GET + odd) == ([[b"GET", b"key"]], odd)


@pytest.mark.slow
@given(st.lists(st.lists(st.binary(max_size=40), min_size=1, max_size=5), max_size=5))
def test_encoded_requests_round_trip(commands: list[list[bytes]]) -> None:
    data = b"".join(
        b"*%d\r\n" % len(command) + b"".join(b"$%d\r\n%b\r\n" % (len(a), a) for a in command)
        for command in commands
    )
    assert split(data) == (commands, b"")
