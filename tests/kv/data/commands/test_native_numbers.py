"""Integers and stream IDs are handled in machine words, with the results of plain arithmetic."""

import re
from itertools import product
from random import Random

from rafter_kv.data.commands.arguments import INTEGER_MAX, INTEGER_MIN, parse_integer
from rafter_kv.data.values.id_table import SEQUENCE_BITS, SEQUENCE_MAX
from tests.kv.server.script_effects.kit import NOW_MS, State


def test_integers_of_every_length_are_parsed_as_int_does() -> None:
    chance = Random(1)
    edges = [base + step for base in (10**17, 10**18, 1 << 62, 1 << 63) for step in (-1, 0, 1)]
    texts = [sign + b"%d" % number for number in edges for sign in (b"", b"-")]
    texts += [bytes(chance.choices(b"0123456789" * 9 + b"-+ _", k=n % 23)) for n in range(3000)]
    for text in texts:
        is_valid = re.fullmatch(rb"0|-?[1-9]\d*", text) and INTEGER_MIN <= int(text) <= INTEGER_MAX
        assert parse_integer(text) == (int(text) if is_valid else None), text


def test_xadd_assigns_the_ids_that_one_integer_would_give() -> None:
    times = (1, NOW_MS - 1, NOW_MS, NOW_MS + 1, 1 << 62, SEQUENCE_MAX)
    sequences = (0, 1, (1 << 62) - 1, SEQUENCE_MAX - 1, SEQUENCE_MAX)
    for ms, sequence in product(times, sequences):
        last = ms << SEQUENCE_BITS | sequence
        for text, expected in (
            (b"*", max(NOW_MS << SEQUENCE_BITS, last + 1)),
            (b"%d-*" % NOW_MS, last + 1 if ms == NOW_MS else NOW_MS << SEQUENCE_BITS),
            (b"%d-1" % NOW_MS, NOW_MS << SEQUENCE_BITS | 1),
        ):
            state = State(b"XADD s %d-%d f v" % (ms, sequence))
            reply = state.run([b"XADD", b"s", text, b"f", b"v"])
            halves = divmod(expected, 1 << SEQUENCE_BITS)
            if expected > last and halves[0] <= (SEQUENCE_MAX if text == b"*" else NOW_MS):
                assert reply == b"%d-%d" % halves
                assert state.run([b"XRANGE", b"s", reply, b"+"]) == [[reply, [b"f", b"v"]]]
            else:
                assert reply.startswith("-ERR The "), (ms, sequence, text)
