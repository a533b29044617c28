"""The reply of EXEC: an array of the replies of several commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.resp.marked_values import LongReply, value_bytes
from rafter_kv.resp.reply_encoding import encode_into

if TYPE_CHECKING:
    from collections.abc import Iterator

    from rafter_kv.results import Result

CHUNK_BYTES_MAX: Final = 256 << 10
"""A chunk of the reply ends behind the value that makes it as long as this."""
_COUNT_MAX: Final = 4096
"""Replies of an array that is encoded at once, and values within them."""


def nested_reply(replies: list[Result], protocol: int, protocols: list[int]) -> Result:
    """Return one result for all `replies`, which are handed over.

    It is encoded in version `protocol`, or each reply in its own of `protocols`, if there are any.
    """
    # Of very many values only some are measured, as those of any long reply.
    step = 1 + sum([_inner_count(reply) for reply in replies]) // _COUNT_MAX
    size_bytes = value_bytes(replies) if step == 1 else _estimated_bytes(replies, step)
    if (
        not protocols
        and step == 1
        and len(replies) <= _COUNT_MAX
        and LongReply not in map(type, replies)
        and size_bytes <= CHUNK_BYTES_MAX
    ):
        return replies
    return LongReply(_chunks(replies, protocols or [protocol] * len(replies)), size_bytes)


def _inner_count(reply: Result) -> int:
    """Count the values of an array, and those of an array at its end, as HSCAN has."""
    return len(reply) + _inner_count(reply[-1]) if type(reply) is list and reply else 0


def _estimated_bytes(replies: list[Result], step: int) -> int:
    """Do as `value_bytes`, with a look at one in `step` of the arrays."""
    arrays: list[Result] = [reply for reply in replies if type(reply) is list]
    sample = arrays[::step]
    others_bytes = value_bytes([reply for reply in replies if type(reply) is not list])
    return others_bytes + value_bytes(sample) * len(arrays) // len(sample)


def _chunks(replies: list[Result], protocols: list[int]) -> Iterator[bytes]:
    parts = [b"*%d\r\n" % len(replies)]
    budget_bytes = CHUNK_BYTES_MAX
    for position in range(len(replies)):
        reply, replies[position] = [replies[position]], None
        done = 0
        while not done:
            done, budget_bytes = encode_into(parts, reply, 0, protocols[position], budget_bytes)
            if budget_bytes <= 0 or len(parts) >= _COUNT_MAX:
                yield b"".join(parts)
                parts = []
                budget_bytes = CHUNK_BYTES_MAX
    yield b"".join(parts)
