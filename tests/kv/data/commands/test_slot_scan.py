import random
from functools import partial
from typing import Any

import pytest
import redis

from rafter_kv.slots import SLOT_COUNT
from tests.kv.fake_front_end import FakeFrontEnd, serving

KEYS = sorted(b"key:%d" % number for number in range(150))
SCRIPT = "return redis.call('SCAN', ARGV[1], 'COUNT', 7)"


@pytest.mark.slow
@pytest.mark.parametrize(("groups", "moves_before"), [(1, 0), (5, 0), (5, 1)])
def test_clients_transactions_and_scripts_share_a_cursor_while_slots_move(
    groups: int, moves_before: int
) -> None:
    front_end, chance = FakeFrontEnd(groups), random.Random(groups)
    if moves_before:
        front_end.move(range(SLOT_COUNT), 3)
    with serving(front_end) as server, redis.Redis(port=server.port, db=2) as client:
        client.mset(dict.fromkeys(KEYS, b"v"))
        ways: list[Any] = [
            lambda cursor: client.eval(SCRIPT, 0, cursor),
            lambda cursor: client.scan(cursor, count=7),
            lambda cursor: client.pipeline().scan(cursor, count=7).execute()[0],
        ]
        cursor, found = 0, []
        for call in range(500):
            cursor, keys = ways[call % 3](cursor)
            found += keys
            if not int(cursor):
                break
            some = range(*sorted(chance.sample(range(SLOT_COUNT), 2)))
            slots = range(SLOT_COUNT) if call % 4 == 3 else some
            server.call(partial(front_end.move, slots, chance.randint(1, 9)))
        assert (int(cursor), sorted(found)) == (0, KEYS)
