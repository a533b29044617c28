"""Compares a value with what a read of it gives."""

from __future__ import annotations

import contextlib
import inspect
from collections import deque
from datetime import datetime, time
from decimal import Decimal
from typing import Any

from rafterd.objects.misfits import FieldMisfit, Misfit, in_field, place_of
from rafterd.objects.model_json import ATOMS
from rafterd.objects.models import is_model
from rafterd.objects.records import CACHED_HASH, attributes_of, field_names, is_record


def require_same(value: Any, found: Any, *, is_exact: bool = True) -> None:
    """Raise Misfit unless two values are equal, and their parts have the same classes.

    A plain number or text may have become a wider type. Without `is_exact`, so may all but records.
    All attributes of a record count, whatever its `__eq__` compares, but no cached property.
    """
    cls = type(value)
    if value is found or (cls in ATOMS and type(found) in ATOMS and value == found):
        return
    if is_model(cls) or is_record(cls) or (isinstance(value, tuple) and hasattr(cls, "_fields")):
        _require(type(found) is cls, value, found)
        _require_same_attributes(cls, _attributes(value), _attributes(found), is_exact)
        return
    _require(type(found) is cls or cls in ATOMS or not is_exact, value, found)
    _require(_has_same_settings(value, found), value, found)
    if isinstance(value, list | tuple | deque):
        kind = next(each for each in (list, tuple, deque) if isinstance(value, each))
        _require(isinstance(found, kind) and len(value) == len(found), value, found)
        if not (ATOMS.issuperset(map(type, value)) and _is_equal(value, found)):
            for pair in zip(value, found, strict=True):
                require_same(*pair, is_exact=is_exact)
    elif isinstance(value, dict):
        _require(isinstance(found, dict), value, found)
        _require_same_keys(value, found, is_exact)
        for key, each in value.items():
            require_same(each, found[key], is_exact=is_exact)
    elif isinstance(value, set | frozenset):
        _require(isinstance(found, set | frozenset), value, found)
        _require_same_keys(value, found, is_exact)
    else:
        _require(_is_equal(value, found), value, found)
        # `==` ignores a zone without an offset. It also ignores `fold`, which has to be accepted:
        # `datetime.now()` sets it for one hour a year.
        if isinstance(value, time) and (value.tzinfo is None) != (found.tzinfo is None):
            raise Misfit(
                "its time would lose its zone: give it a UTC offset, or make it a field of a "
                "pydantic model"
            )


def is_same(value: object, found: object) -> bool:
    """Tell whether `require_same` accepts two values."""
    with contextlib.suppress(Misfit):
        require_same(value, found)
        return True
    return False


def _require(is_met: bool, value: object, found: object) -> None:
    if not is_met:
        own, other = type(value).__name__, type(found).__name__
        if own == other:
            raise Misfit(f"its {own} would change")
        raise Misfit(
            f"its {own} would become a {other}: convert it first, or name its class in the "
            "annotation"
        )


def _require_same_keys(value: Any, found: Any, is_exact: bool) -> None:
    twins = {each: each for each in found}
    if len(value) != len(twins) or not all(each in twins for each in value):
        raise Misfit(f"its {type(value).__name__} would have other keys or members")
    for each in value:
        require_same(each, twins[each], is_exact=is_exact)


def _require_same_attributes(
    cls: type, own: dict[str, Any], found: dict[str, Any], is_exact: bool
) -> None:
    for name, each in own.items():
        if name in found:
            try:
                require_same(each, found[name], is_exact=is_exact)
            except Misfit as error:
                raise in_field(cls, name, type(found[name]), error) from None
        elif not (name.startswith("__") or _is_cached(cls, name)):
            raise FieldMisfit(
                f"{place_of(cls, name)} ({type(each).__name__}) would be lost: make it a field "
                "or a functools.cached_property"
            )


def _attributes(record: Any) -> dict[str, Any]:
    if isinstance(record, tuple):
        named: Any = record
        return dict(zip(named._fields, record, strict=True))
    if not is_model(type(record)):
        names = field_names(type(record))  # a default may be only in the class
        own = {name: getattr(record, name) for name in names} | attributes_of(record)
        own.pop(CACHED_HASH, None)
        return own
    for name in (record.model_extra or {}).keys() & type(record).model_fields.keys():
        raise FieldMisfit(
            f"`{type(record).__name__}.{name}` is both a field and an extra attribute: remove that "
            "from `model_extra`, or set `populate_by_name`"
        )
    others: dict[str, Any] = (record.model_extra or {}) | (record.__pydantic_private__ or {})
    return attributes_of(record) | others


def _is_cached(cls: type, name: str) -> bool:
    member = inspect.getattr_static(cls, name, None)
    return hasattr(member, "__get__") and not hasattr(member, "__set__")


def _is_equal(value: Any, found: Any) -> bool:
    with contextlib.suppress(Exception):  # an array has no truth value
        # `==` is false for an hour that a zone repeats.
        if value == found or (isinstance(value, datetime) and not value - found):
            return True
    if type(value) is not type(found) or isinstance(value, int | str | bytes) or callable(value):
        return False
    if isinstance(value, float | complex | Decimal):
        return repr(value) == repr(found)  # NaN differs from itself
    with contextlib.suppress(Exception):  # so does each copy of an instance without __eq__
        return is_same(_state(value), _state(found))
    return False


def _state(value: Any) -> list[Any]:
    """Return what `copy` would make an object of."""
    make, arguments, *rest = value.__reduce_ex__(4)
    return [make, arguments, *rest[:1], *(list(each or ()) for each in rest[1:3])]


def _has_same_settings(value: object, found: object) -> bool:
    """Compare what two containers of one class have beyond their items."""
    return type(value) is not type(found) or all(
        getattr(value, name, None) == getattr(found, name, None)
        for name in ("maxlen", "default_factory")
    )
