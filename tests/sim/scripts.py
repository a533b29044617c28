"""Scripts that do what one command does, so that the checker judges them as that command."""

from __future__ import annotations

import gc
import random

from rafter_kv.server.script_effects.fiber import Fiber
from tests.sim.intents import Intent

SCRIPTS_EXECUTED = "scripts executed"
SCRIPTS_SHARE = 0.2
"""The share of operations that are scripts, in runs with transactions."""

_CALL = b"return redis.call(unpack(ARGV))"
# These write what they computed from a read, so a stale read loses an update.
_READ_AND_WRITE = {
    b"INCRBY": b"local sum = (redis.call('GET', ARGV[2]) or 0) + ARGV[3] "
    b"redis.call('SET', ARGV[2], sum) return sum",
    b"APPEND": b"local text = (redis.call('GET', ARGV[2]) or '') .. ARGV[3] "
    b"redis.call('SET', ARGV[2], text) return #text",
}
_PREFIXES = (
    b"redis.call('GET', other) ",
    b"redis.call('SET', other, math.random(1000), 'PX', 50) ",
    b"redis.call('APPEND', other, redis.call('TIME')[2]) ",
)


def as_script(draw: random.Random, intent: Intent, other_tag: bytes) -> Intent:
    """Return an operation as an EVAL that declares all, some or none of its keys.

    Half of the scripts also read or write an unchecked key in the group of `other_tag`.
    """
    command = intent.command
    source, keys, arguments = _READ_AND_WRITE.get(command[0], _CALL), [command[1]], [*command]
    if draw.random() < 0.5:
        other = b"{%b}scripted%d" % (other_tag, draw.randrange(4))
        prefix = _PREFIXES[0] if intent.is_read else draw.choice(_PREFIXES)
        source = b"local other = table.remove(ARGV) " + prefix + source
        keys.insert(draw.randrange(2), other)
        arguments.append(other)
    declared = [key for key in keys if draw.random() < 0.75]
    return intent._replace(command=(b"EVAL", source, b"%d" % len(declared), *declared, *arguments))


def cancel_fibers() -> None:
    """Unwind the fibers that killed processes have left suspended, at the end of a run.

    The garbage collector never frees a suspended fiber, which refers to its whole cluster.
    """
    for fiber in [each for each in gc.get_objects() if type(each) is Fiber]:
        fiber.cancel()
