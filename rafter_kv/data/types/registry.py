"""The registered data types. Only `register` changes these tables."""

from collections.abc import Callable
from dataclasses import MISSING, fields
from typing import Any, Final

from rafter_core.features import ESCAPED_TYPES_LEVEL, FEATURE_LEVEL
from rafter_kv.data.rdb.types import Record, ValueType
from rafter_kv.data.types.basic import HASH, LIST, SET, SORTED_SET, STRING
from rafter_kv.data.types.bloom_filters import BLOOM
from rafter_kv.data.types.data_type import ESCAPE, STRING_KIND, DataType
from rafter_kv.data.types.documents import JSON
from rafter_kv.data.types.streams import STREAM
from rafter_kv.data.values.collection import Collection
from rafter_kv.data.values.long_string import LongString

TYPES: Final[dict[str, DataType[Any, Any]]] = {}
"""By name."""
BY_CLASS: Final[dict[object, DataType[Any, Any]]] = {LongString: STRING}
"""By the class of a stored or plain value. For one that may be packed, use `type_of`."""
BY_CODE: Final[dict[int, DataType[Any, Any]]] = {}
BY_RDB_TYPE: Final[dict[int, DataType[Any, Any]]] = {}
BY_MODULE_TYPE: Final[dict[str, DataType[Any, Any]]] = {}
"""Those that share the RDB type MODULE, by name. They are not in BY_RDB_TYPE."""
KINDS: Final[dict[int, Callable[[], Collection]]] = {}
"""The classes of collections by code."""
NUMBERS: Final[dict[object, int]] = {}
"""The codes of collections by class."""

_METHODS: Final = ("__len__", "size_bytes", "fork", "image_parts", "take_part", "allocations")
_EVENT_CLASSES: Final = frozenset("$lshztd")
_OTHER_EVENTS: Final = {
    "g": b"copy_to del expire move_from move_to persist rename_from rename_to restore",
    "x": b"expired",
    "e": b"evicted",
    "n": b"new",
}


def register(data_type: DataType[Any, Any]) -> None:
    """Add a data type. Raises ValueError, and changes nothing, if it is incomplete or collides."""
    fault = _fault(data_type)
    if fault:
        raise ValueError(f"the data type {data_type.name!r} cannot be registered: {fault}")
    TYPES[data_type.name] = BY_CLASS[data_type.plain] = data_type
    for rdb_type in data_type.rdb_types:
        if rdb_type == ValueType.MODULE:
            BY_MODULE_TYPE[data_type.name] = data_type
        else:
            BY_RDB_TYPE[int(rdb_type)] = data_type
    for code, stored in data_type.classes.items():
        BY_CODE[code] = BY_CLASS[stored] = data_type
        if code != STRING_KIND:
            KINDS[code], NUMBERS[stored] = stored, code


def _fault(data_type: DataType[Any, Any]) -> str:
    for field in fields(data_type):
        if (
            field.default is MISSING
            and field.name != "level"
            and not getattr(data_type, field.name)
        ):
            return f"`{field.name}` is empty"
    if data_type.name in TYPES or data_type.plain in BY_CLASS:
        return "another type has its name or its plain class"
    if data_type.event_class not in _EVENT_CLASSES:
        return 'no setting enables its class of events; use "d"'
    for rdb_type in data_type.rdb_types:
        if rdb_type == ValueType.MODULE and len(data_type.name) != 9:
            return f"the RDB type {rdb_type} is not free, except for names of nine characters"
        is_skipped = rdb_type == ValueType.ARRAY
        if rdb_type in BY_RDB_TYPE or is_skipped or not 0 <= rdb_type < Record.SLOT:
            return f"the RDB type {rdb_type} is not free"
    for code, stored in data_type.classes.items():
        if code in BY_CODE or stored in BY_CLASS or not 0 <= code <= 255:
            return f"the code {code} or its class is not free"
        if code >= ESCAPE and not ESCAPED_TYPES_LEVEL <= data_type.level <= FEATURE_LEVEL:
            return f"it needs a feature level from {ESCAPED_TYPES_LEVEL} to {FEATURE_LEVEL}"
        for name in _METHODS if code != STRING_KIND else ():
            if getattr(stored, name, None) in (None, getattr(Collection, name)):
                return f"{stored.__name__} does not implement `Collection.{name}`"
    return ""


def events_of(classes: str) -> set[bytes]:
    """Return the names of the events in some classes of `notify-keyspace-events`."""
    events: set[bytes] = set()
    declared = [(each.event_class, each.events) for each in TYPES.values()]
    for letter, names in [*_OTHER_EVENTS.items(), *declared]:
        if letter in classes or ("A" in classes and letter != "n"):
            events.update(names.split())
    return events


def write_value(value: object) -> tuple[int, list[bytes]]:
    """Return the RDB type and the chunks of a plain value, in the oldest encoding that fits."""
    return BY_CLASS[type(value)].dump(value)


def is_empty(value: object) -> bool:
    """Return whether a plain value is too empty to be stored."""
    data_type = BY_CLASS[type(value)]
    return not (data_type.may_be_empty or data_type.length(value))


register(STRING)
register(HASH)
register(LIST)
register(SET)
register(SORTED_SET)
register(STREAM)
register(JSON)
register(BLOOM)
