"""SCAN over several groups: what its cursors mean, and one call that goes from group to group.

A cursor holds the number of a walk, the ordinal of a group and a position in that group. Walk 0
goes over all groups. Each other walk goes over the groups that one shard stood for when the walk
began: leaders may change while a client scans every shard, and no group may be left out.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from rafter_kv.data_commands.keys import scan_options
from rafter_kv.data_commands.long_replies import PORTION_VALUES, VALUES_MAX
from rafter_kv.front_end.reply_slot import PENDING, Gather
from rafter_kv.resp.long_array import LongArray
from rafter_kv.results import INVALID_CURSOR, PORTION, Result
from rafter_kv.slots import GROUPS_MAX, CursorError, decode_cursor, encode_cursor

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import Groups
    from rafter_kv.front_end.reply_slot import ReplySlot

KEYS_PER_REQUEST_MAX: Final = 2048
"""Keys that a group looks at for one request, so that other requests need not wait long."""
GROUPS_A_CALL_MAX: Final = 64
"""Groups that one SCAN asks, one after the other; all of them may be empty."""


class _Page:
    """The answer to one call, while it goes from group to group until it has COUNT keys."""

    __slots__ = (
        "_asked",
        "_count",
        "_front_end",
        "_groups",
        "_groups_max",
        "_keys",
        "_looked",
        "_numbers_before",
        "_options",
        "_position",
        "_slot",
    )

    def __init__(
        self,
        front_end: Groups,
        slot: ReplySlot,
        position: int,
        options: list[bytes],
        count: int,
        groups: Sequence[int],
        walk: int,
    ) -> None:
        self._front_end = front_end
        self._slot = slot
        self._position = position
        self._options = options
        self._count = count
        self._groups = groups
        # In a transaction all questions are asked at once, and the first must do.
        self._groups_max = 0 if slot.connection.is_transaction else GROUPS_A_CALL_MAX
        self._numbers_before = walk * len(front_end.groups)
        self._asked = 0
        self._looked = 0
        self._keys: list[Result] = []

    def ask(self, place: int) -> None:
        """Ask the next group for what is still wanted, from a position in it on."""
        count = min(self._count - len(self._keys), KEYS_PER_REQUEST_MAX)
        self._looked += count
        command = [b"SCAN", b"%d" % place, *self._options, b"COUNT", b"%d" % count]
        gather = Gather(self._slot, self._position, 1, self, False)
        self._front_end.submit(self._groups[self._asked], command, False, gather, 0)

    def __call__(self, results: list[Result]) -> Result:
        """Take in the answer of one group; return the page, or PENDING if another one is asked."""
        (result,) = results
        assert isinstance(result, list)
        next_place, keys = result
        assert isinstance(next_place, bytes)
        assert isinstance(keys, list)
        self._keys += keys
        place = int(next_place)
        if place:
            if max(self._looked, len(self._keys)) < self._count and self._groups_max:
                self.ask(place)
                return PENDING
        else:
            self._asked += 1
            if self._asked == len(self._groups):
                return self._reply(0)
            if len(self._keys) < self._count and self._asked < self._groups_max:
                self.ask(0)
                return PENDING
        ordinal = self._groups[self._asked] - 1
        return self._reply(encode_cursor(self._numbers_before + ordinal, place))

    def _reply(self, cursor: int) -> Result:
        """Return the page. Many keys are encoded as the client takes them."""
        keys = self._keys
        if len(keys) <= VALUES_MAX:
            return [b"%d" % cursor, keys]
        page = LongArray()
        page.add([b"%d" % cursor])
        for begin in range(0, len(keys), PORTION_VALUES):
            page.take(1, [[PORTION, "", begin, keys[begin : begin + PORTION_VALUES]]])
        return page.result(self._slot.protocol, self._slot.reads_values())


def scan(
    front_end: Groups,
    command: list[bytes],
    slot: ReplySlot,
    position: int,
    groups: Sequence[int],
) -> int:
    """Answer SCAN, and return 1 if that is done already. A new walk goes over `groups`."""
    try:
        number, place = decode_cursor(command[1], GROUPS_MAX)
    except CursorError:
        slot.replies[position] = INVALID_CURSOR
        return 1
    walk, ordinal = divmod(number, len(front_end.groups))
    if slot.connection.answers_for_shard:
        walks = front_end.scan_walks
        if not number and not place:
            walk = walks.begin(groups)
        known = walks.groups(walk)
        if known is None:
            walk = 0  # rather keys of other shards, too, than not all of this one's
        else:
            groups = known
    elif walk:
        slot.replies[position] = INVALID_CURSOR
        return 1
    options = scan_options(command)
    if isinstance(options, str):
        slot.replies[position] = options
        return 1
    groups = [group for group in groups if group > ordinal]
    if not groups:
        slot.replies[position] = [b"0", []]
        return 1
    page = _Page(front_end, slot, position, command[2:], options.keys_count, groups, walk)
    page.ask(place if groups[0] == ordinal + 1 else 0)
    return 0
