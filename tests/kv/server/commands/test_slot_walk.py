from typing import Any

import pytest
import redis

from rafter_kv.slots import slot_of
from tests.kv.fake_front_end import FakeFrontEnd, serving

TAGGED = sorted(b"{t}%d" % number for number in range(1200))
KEYS = sorted([*TAGGED, *(b"key:%d" % number for number in range(200))])


class Restless(FakeFrontEnd):
    """Moves slots when the second round of a walk is pending."""

    def _run(self) -> None:
        if not self.table.epoch and len(self.submitted) == 2:
            self.move([*range(3000), slot_of(b"t")], 4)
        super()._run()


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (["KEYS", "*"], KEYS),
        (["CLUSTER", "GETKEYSINSLOT", slot_of(b"t"), 9999], TAGGED),
        (["CLUSTER", "COUNTKEYSINSLOT", slot_of(b"t")], len(TAGGED)),
    ],
)
def test_each_key_is_found_once_when_slots_move_between_pages(
    command: list[Any], expected: object
) -> None:
    front_end = Restless(1)
    for key in KEYS:
        front_end.keyspaces[1].put(key, b"v")
    with serving(front_end) as server, redis.Redis(port=server.port) as client:
        reply: Any = client.execute_command(*command)
    assert front_end.table.epoch == 1
    assert (sorted(reply) if isinstance(reply, list) else reply) == expected
