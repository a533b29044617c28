"""The stored form of a datetime or time with its zone: `[zone, local time, fold]`."""

from __future__ import annotations

from datetime import datetime, time, timedelta, timezone
from typing import Any
from zoneinfo import ZoneInfo


def has_known_zone(value: datetime | time) -> bool:
    """Tell whether `pack_time` keeps the zone of a value."""
    zone = value.tzinfo
    return zone is None or type(zone) is timezone or (type(zone) is ZoneInfo and bool(zone.key))


def pack_time(value: datetime | time) -> list[Any]:
    """Return the stored form. Of another library's zone, it has only the offset."""
    zone: Any = (
        value.tzinfo if has_known_zone(value) else timezone(value.utcoffset() or timedelta())
    )
    name: object = None
    if type(zone) is ZoneInfo:
        name = zone.key
    elif zone is not None:
        offset, label = zone.utcoffset(None), zone.tzname(None)
        is_named = label != timezone(offset).tzname(None)
        name = [offset // timedelta(microseconds=1), *[label] * is_named]
    return [name, value.replace(tzinfo=None).isoformat(), value.fold]


def unpack_time(cls: Any, packed: list[Any]) -> Any:
    """Return the datetime or time that `pack_time` got."""
    name, text, fold = packed
    zone: Any = ZoneInfo(name) if isinstance(name, str) else None
    if isinstance(name, list):
        zone = timezone(timedelta(microseconds=name[0]), *name[1:])
    return cls.fromisoformat(text).replace(tzinfo=zone, fold=fold)
