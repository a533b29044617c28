"""The type codes in snapshots. A released code never changes."""

from collections.abc import Callable
from typing import Final

from rafter_kv.data.values.collection import Collection
from rafter_kv.data.values.expiring_hash import ExpiringHash
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.list_value import ListValue
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.sorted_set import SortedSet
from rafter_kv.data.values.stream import Stream

STRING_KIND: Final = 0
"""The type number of strings, which are not in `KINDS`."""
EXPIRING_HASH: Final = 6
"""From feature level 2 on."""

KINDS: Final[dict[int, Callable[[], Collection]]] = {
    1: HashValue,
    2: ListValue,
    3: SetValue,
    4: SortedSet,
    5: Stream,
    EXPIRING_HASH: ExpiringHash,
}
"""Number -> type."""

NAMES: Final = {1: "hash", 2: "list", 3: "set", 4: "zset", 5: "stream", EXPIRING_HASH: "hash"}
"""Type number -> the name that TYPE reports."""

NUMBERS: Final[dict[object, int]] = {kind: number for number, kind in KINDS.items()}
