import asyncio
import socket
from contextlib import closing

import pytest

from rafter_kv.results import CommandError, Result
from rafter_kv.server.commands.dialogues import Dialogue


async def reply_to(data: bytes) -> Result:
    ours, theirs = socket.socketpair()
    with theirs:
        theirs.sendall(data)
    with closing(Dialogue(await asyncio.open_connection(sock=ours), 60)) as dialogue:
        return await dialogue.reply()


def test_replies_become_results() -> None:
    data = b"*4\r\n+OK\r\n:-2\r\n$2\r\n\r\n\r\n*-1\r\n"
    assert asyncio.run(reply_to(data)) == ["+OK", -2, b"\r\n", None]
    with pytest.raises(CommandError):
        asyncio.run(reply_to(b"-ERR no\r\n"))


def test_cut_and_endless_replies_are_connection_errors() -> None:
    for data in (b"", b"+OK", b"$5\r\nab", b"+" + b"x" * 70_000 + b"\r\n"):
        with pytest.raises(ConnectionError):
            asyncio.run(reply_to(data))
