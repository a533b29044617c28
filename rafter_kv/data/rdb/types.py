"""The type codes and opcodes of the RDB format."""

from __future__ import annotations

from enum import IntEnum
from typing import Final

REDIS_7_0: Final = 10
REDIS_7_2: Final = 11
REDIS_7_4: Final = 12
REDIS_NEWEST: Final = 14
"""The format version of Redis 8.8."""
VALKEY_9: Final = 80
"""From this format version on, Valkey numbers new types and records independently of Redis."""


class ValueType(IntEnum):
    """The type of a value together with its form."""

    STRING = 0
    LIST = 1
    SET = 2
    SORTED_SET = 3
    HASH = 4
    SORTED_SET_2 = 5
    MODULE_BEFORE_4 = 6
    MODULE = 7
    HASH_ZIPMAP = 9
    LIST_ZIPLIST = 10
    SET_INTSET = 11
    SORTED_SET_ZIPLIST = 12
    HASH_ZIPLIST = 13
    QUICKLIST = 14
    STREAM = 15
    HASH_LISTPACK = 16
    SORTED_SET_LISTPACK = 17
    QUICKLIST_2 = 18
    STREAM_2 = 19
    SET_LISTPACK = 20
    STREAM_3 = 21
    VALKEY_EXPIRING_HASH = 22
    EXPIRING_HASH = 24
    EXPIRING_HASH_LISTPACK = 25
    STREAM_4 = 26
    STREAM_5 = 27
    ARRAY = 28


class Record(IntEnum):
    """The opcodes of records other than keys."""

    SLOT = 244
    FUNCTION = 245
    FUNCTION_BEFORE_7 = 246
    MODULE = 247
    IDLE = 248
    FREQUENCY = 249
    INFORMATION = 250
    SIZES = 251
    EXPIRY_MS = 252
    EXPIRY_SECONDS = 253
    DATABASE = 254
    END = 255
