from functools import partial

import pytest

from rafter_kv.client.client import Client
from rafter_kv.client.connection import ServerError, Unavailable
from rafter_kv.tools.all_groups import check_count, execute_together, milliseconds
from tests.kv.resp_server import RespServer


def answer(server: RespServer, *replies: bytes) -> None:
    """Have the server answer the three commands so."""

    def take(reply: bytes, _arguments: list[bytes]) -> bytes:
        return reply

    for name, reply in zip((b"MULTI", b"TIME", b"EXEC"), replies, strict=True):
        server.handlers[name] = partial(take, reply)


@pytest.mark.parametrize("refused", range(3))
@pytest.mark.parametrize(("code", "error"), [(b"BUSY", Unavailable), (b"NOPERM", ServerError)])
def test_a_refusal_anywhere_in_the_transaction_is_raised(
    refused: int, code: bytes, error: type[Exception]
) -> None:
    with RespServer() as server, Client([server.endpoint]) as client:
        replies = [b"+QUEUED\r\n"] * 3
        replies[refused] = b"-%b why\r\n" % code
        answer(server, *replies)
        with pytest.raises(error, match="why"):
            execute_together(client, [[b"TIME"]])


def test_the_reply_is_that_of_exec() -> None:
    with RespServer() as server, Client([server.endpoint]) as client:
        answer(server, b"+OK\r\n", b"+QUEUED\r\n", b":7\r\n")
        assert execute_together(client, [[b"TIME"]]) == 7


def test_missing_groups_are_an_error() -> None:
    check_count(3, 3)
    with pytest.raises(ServerError, match="only 2 of 3 groups were asked"):
        check_count(2, 3)


def test_the_time_is_in_whole_milliseconds() -> None:
    assert milliseconds(b"1700000000", b"1999") == 1_700_000_000_001
