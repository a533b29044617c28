"""Collects the keyspace events of a server."""

from itertools import count

from rafter_kv.slot_table import SlotTable
from rafter_kv.slots import slot_of, slot_ranges
from tests.support.raw_client import RawClient, request


class Subscriber:
    """Turns events on through `client`, and receives them on a connection of its own."""

    def __init__(self, client: RawClient, port: int, groups: int) -> None:
        self._client = client
        self._groups = SlotTable(1, slot_ranges(groups)).group_by_slot
        self._last_keys: dict[int, bytes] = {}
        keys = (b"last:%d" % number for number in count())
        while len(self._last_keys) < groups:
            key = next(keys)
            self._last_keys[self._groups[slot_of(key)]] = key
        assert client.command(b"CONFIG", b"SET", b"notify-keyspace-events", b"EAn") == b"+OK\r\n"
        self.connection = RawClient(port, seconds=60)
        self.connection.command(b"PSUBSCRIBE", b"__keyevent@*")

    def take(self) -> list[bytes]:
        """Flush all keys, and return the events since the last call, in order within each group.

        `expired` is left out: Redis emits it when it happens to find the key.
        """
        self._client.command(b"FLUSHALL")  # waits for the commits of cross-group transactions
        awaited = set(self._last_keys.values())
        self._client.send(b"".join(request(b"SET", key, b"") for key in awaited))
        for _ in awaited:
            self._client.reply()
        by_group: dict[int, list[bytes]] = {group: [] for group in self._last_keys}
        while awaited:
            *_, channel, _, key = self.connection.reply()[:-2].split(b"\r\n", 8)
            database, event = channel.removeprefix(b"__keyevent").split(b"__:")
            if key in awaited:
                awaited -= {key} if event == b"set" else set()
            elif event != b"expired":
                by_group[self._groups[slot_of(key)]].append(b"%b %b%b" % (event, key, database))
        return [event for events in by_group.values() for event in _without_arrivals(events)]


def _without_arrivals(events):
    """Drop `new` for copied and moved keys: Redis emits it early, and also for a replaced key."""
    kept, following = [], {}
    for line in reversed(events):
        event, key = line.split(b" ", 1)
        if event != b"new" or not following.get(key, b"").endswith((b"_to", b"restore")):
            kept.append(line)
        following[key] = event
    return kept[::-1]
