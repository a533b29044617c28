"""What clients send to RESTORE: payloads in Redis's own format, of any server."""

import random
from collections.abc import Callable

from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.payload import dump, load
from rafter_kv.data.rdb.values import (
    Consumer,
    ConsumerGroup,
    HashData,
    ListData,
    PendingEntry,
    SetData,
    SortedSetData,
    StreamData,
    StreamEntry,
    Value,
)
from tests.fuzz.engine import Target
from tests.kv.data.rdb.kit import sealed
from tests.kv.data.rdb.old_forms import intset, string, ziplist, zipmap

_FORMS: dict[int, Callable[[list[bytes]], bytes]] = {
    9: lambda texts: zipmap(list(zip(texts, texts, strict=True))),
    10: ziplist,
    11: lambda texts: intset(range(len(texts)), 2),
    12: lambda texts: ziplist([part for text in texts for part in (text, b"1.5")]),
    13: lambda texts: ziplist([part for text in texts for part in (text, b"x")]),
}


def body_seeds(generator: random.Random) -> list[bytes]:
    """Return payloads without their footers: values of all types, and forms of old servers."""
    seeds = []
    for count in range(1, 12):
        texts = [b"%d" % number * generator.randint(1, 90) for number in range(count)]
        entries = [StreamEntry((number + 1, 0), [text, text]) for number, text in enumerate(texts)]
        pending = [PendingEntry(entry.id, b"me", 5, 1) for entry in entries]
        group = ConsumerGroup(b"group", (count, 0), None, [Consumer(b"me", 5, 5)], pending)
        values: list[Value] = [
            texts[0],
            ListData(texts),
            SetData(texts),
            HashData(dict.fromkeys(texts, b"x")),
            SortedSetData(dict.fromkeys(texts, 1.5)),
            StreamData(entries, (count, 0), (0, 0), count, [group]),
        ]
        seeds += [dump(value)[:-10] for value in values]
        seeds += [bytes((kind,)) + string(make(texts)) for kind, make in _FORMS.items()]
    return seeds


def check_payload(data: bytes) -> bool:
    """Load a payload; what comes of it says the same when it is dumped."""
    try:
        value = load(data)
    except RdbError:
        return False
    assert load(dump(value)) == value
    return True


TARGETS = [Target("payloads of Redis", body_seeds, check_payload, is_msgpack=False, wrap=sealed)]
