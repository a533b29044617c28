"""What encoding loses of a value, and how to put it back.

The attributes and arguments of a replicated class are stored as msgpack, and decoded by their
declared types. That does not always give the same value: a `Counter` in an attribute that is
declared as a dict comes back as a dict, and a time loses the rules of its zone. A replica that has
loaded a snapshot would then compute something else than one that has applied the log.

So the writer decodes what it has just encoded, and `Comparer.find` compares the two. The result is
a *correction*, which is stored beside the encoded value. The reader passes both to `corrected`. A
correction is `[kind, detail, corrections of the items]`, or None if nothing was lost:

| Kind    | What was lost                           | Detail                                  |
|---------|-----------------------------------------|-----------------------------------------|
| ITEMS   | Only something in the items             | None                                    |
| NUMBER  | That a number was an int, or a float    | The number                              |
| ZONE    | The zone or the fold of a time          | The packed time                         |
| COUNTER | That a dict was a `Counter`             | None                                    |
| DEFAULT | That a dict was a `defaultdict`         | The name of its factory                 |
| SHARED  | That several places had the same object | The object's number, and its correction |

Items are addressed by position in a list or tuple, by name in a record, and by their canonical form
in a set. A dict counts as the list of its keys followed by its values.

Invariants:

- A `Comparer` without `kinds` overlooks no difference. It corrects it, notes it in `change` if the
  two values are still equal, or raises ValueError.
- Corrections are stored in logs and snapshots, so the meaning of a kind can never change.

Example: an attribute of the type `dict[str, float]` is `Counter(a=1.5, b=2)`. It is decoded as
`{"a": 1.5, "b": 2.0}`, whose items are "a", "b", 1.5 and 2.0. So its correction is
`["counter", None, {3: ["number", 2, {}]}]`.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Container
from datetime import UTC, datetime, time
from decimal import Decimal
from typing import Any, Final, TypeAlias
from zoneinfo import ZoneInfo

from rafterd.objects.copies import ATOMS, DICTS
from rafterd.objects.records import attributes_of, is_record, set_attribute
from rafterd.objects.shapes import canonical
from rafterd.objects.zones import has_known_zone, pack_time, unpack_time

Correction: TypeAlias = list[Any]

ITEMS: Final = "items"
NUMBER: Final = "number"
ZONE: Final = "zone"
COUNTER: Final = "counter"
DEFAULT: Final = "default"
SHARED: Final = "shared"
"""One place of an object that has several. The detail is its number and its own correction."""

_FACTORIES: Final[dict[str, Any]] = {
    each.__name__: each
    for each in (int, float, bool, str, bytes, list, dict, set, tuple, frozenset, Counter, Decimal)
} | {"": None}
_FACTORY_NAMES: Final = {each: name for name, each in _FACTORIES.items()}
_PLAIN: Final = frozenset({type(None), bool, int, str, bytes})


class Comparer:
    """Compares values with their decoded copies.

    With `kinds`, it finds only these corrections and ignores other differences. Otherwise it raises
    ValueError for a difference that it cannot correct, unless the values are equal: then it
    describes the first such difference in `change`. `shared` are the `id`s of the objects that are
    in several places. With `is_lenient`, a snapshot may have records that their own checks refuse,
    which 0.5.0 could not restore.
    """

    def __init__(self, *kinds: str, shared: Container[int] = (), is_lenient: bool = False) -> None:
        self.is_lenient = is_lenient
        self.change = ""
        self._kinds = kinds
        self._shared = shared
        self._numbers: dict[int, int] = {}

    def find(self, value: Any, decoded: Any) -> Correction | None:
        """Return what turns `decoded` into `value`, or None if they are the same."""
        cls = type(value)
        if cls is type(decoded) and cls in _PLAIN and value == decoded:
            return None
        try:
            return self.placed(value, self._find(value, decoded))
        except RecursionError:
            if self._is_same_document(value, decoded):
                return None
            raise

    def _is_same_document(self, value: Any, decoded: Any) -> bool:
        """Tell without recursion whether two values are the same dicts, lists and plain items."""
        pending = [(value, decoded)]
        while pending:
            one, other = pending.pop()
            cls = type(one)
            if cls is not type(other) or id(one) in self._shared:
                return False
            if cls in (dict, list) and len(one) == len(other):
                pending += zip(one, other, strict=True)
                pending += zip(one.values(), other.values(), strict=True) if cls is dict else ()
            elif not (cls is float or (cls in _PLAIN and one == other)):
                return False
        return True

    def placed(self, value: object, correction: Correction | None) -> Correction | None:
        """Wrap the correction of a value in SHARED, if the value is in several places."""
        if id(value) not in self._shared:
            return correction
        return [SHARED, [self._numbers.setdefault(id(value), len(self._numbers)), correction], {}]

    def has_placed(self, value: object) -> bool:
        """Tell whether a shared object was met before."""
        return id(value) in self._numbers

    def _find(self, value: Any, decoded: Any) -> Correction | None:
        cls = type(value)
        if cls is datetime or cls is time:
            return self._find_zone(value, decoded)
        if cls in (int, float) and type(decoded) in (float, Decimal) and cls is not type(decoded):
            return self._own(NUMBER, value)
        if cls in DICTS and type(decoded) is dict:
            return self._find_in_dict(value, decoded)
        if cls is not type(decoded) and not (self._kinds and _are_alike(value, decoded)):
            return self._find_in_other_type(value, decoded)
        if cls in ATOMS:
            is_same = repr(value) == repr(decoded)
            return None if is_same else self._differ(f"{value!r} would become {decoded!r}")
        return self._find_items(value, decoded)

    def _find_in_other_type(self, value: Any, decoded: Any) -> Correction | None:
        names = type(value).__name__, type(decoded).__name__
        is_dict = isinstance(value, dict) and type(decoded) is dict
        is_tuple = isinstance(value, tuple) and isinstance(decoded, tuple)
        if self._kinds or not (is_dict or is_tuple or value == decoded):
            return self._differ("a {} would become a {}".format(*names))
        self._note("a {} becomes a {}".format(*names))
        if is_dict:
            return self._find_in_dict(value, decoded)
        if isinstance(value, datetime | time):
            return self._own(ZONE, pack_time(value))
        return self._find_items(value, decoded)

    def _note(self, change: str) -> None:
        self.change = self.change or change

    def _find_items(self, value: Any, decoded: Any) -> Correction | None:
        cls = type(value)
        if isinstance(value, list | tuple):
            items = self._find_each(value, decoded)
        elif isinstance(value, set | frozenset):
            items = self._find_in_set(value, decoded)
        elif is_record(cls):
            items = self._find_in_record(value, decoded)
        else:
            return None if value == decoded else self._differ(f"a {cls.__name__} would change")
        return [ITEMS, None, items] if items else None

    def _differ(self, reason: str) -> Correction | None:
        """Handle a difference that has no correction: raise ValueError, or with `kinds` skip it."""
        if not self._kinds:
            raise ValueError(reason)
        return None

    def _own(self, kind: str, detail: object) -> Correction | None:
        """Return a correction of the value itself, unless its kind is not wanted."""
        return [kind, detail, {}] if kind in self._kinds or not self._kinds else None

    def _find_each(self, values: Any, decoded: Any) -> dict[Any, Correction]:
        if len(values) != len(decoded):
            self._differ("items would be lost")
            return {}
        found = map(self.find, values, decoded)
        return {at: each for at, each in enumerate(found) if each is not None}

    def _find_in_dict(self, value: Any, decoded: dict[Any, Any]) -> Correction | None:
        own = None
        if type(value) is Counter:
            own = self._own(COUNTER, None)
        elif type(value) is defaultdict:
            if value.default_factory in _FACTORY_NAMES:
                own = self._own(DEFAULT, _FACTORY_NAMES[value.default_factory])
            else:
                self._note("a defaultdict whose factory is not a built-in type becomes a dict")
        items = self._find_each([*value, *value.values()], [*decoded, *decoded.values()])
        return [*(own or [ITEMS, None])[:2], items] if own or items else None

    def _find_in_set(self, value: Any, decoded: Any) -> dict[Any, Correction]:
        types = {*map(type, value)}
        if (
            len(types) < 2
            and types <= _PLAIN
            and value == decoded
            and {*map(type, decoded)} == types
        ):
            return {}
        twins, found = {each: each for each in decoded}, {}
        for each in value:
            twin = each.astimezone(UTC) if type(each) is datetime and each.tzinfo else each
            if twin not in twins:
                self._differ("a member of a set would change")
            elif correction := self.find(each, twins[twin]):
                found[canonical(twins[twin])] = correction
        return found

    def _find_in_record(self, value: Any, decoded: Any) -> dict[Any, Correction]:
        own, other, found = attributes_of(value), attributes_of(decoded), {}
        if own.keys() != other.keys():  # a default or a cached property may make up for it
            names = sorted(each for each in own.keys() | other.keys() if each[:2] != "__")
            own = {name: getattr(value, name) for name in names if hasattr(value, name)}
            other = {name: getattr(decoded, name) for name in names if hasattr(decoded, name)}
            for name in sorted(own.keys() ^ other.keys()):
                self._differ(f"`{name}` of a {type(value).__name__} is not a field")
        for name, each in own.items():
            try:
                if name in other and (correction := self.find(each, other[name])):
                    found[name] = correction
            except ValueError as error:
                raise ValueError(f"{error}, in `{name}` of a {type(value).__name__}") from None
        return found

    def _find_zone(self, value: datetime | time, decoded: Any) -> Correction | None:
        zone: Any = value.tzinfo
        if type(decoded) is not type(value) or (zone is None) != (decoded.tzinfo is None):
            self._differ(f"a {type(value).__name__} would become {decoded!r}")
            return None
        if zone is decoded.tzinfo and value.fold == decoded.fold and value == decoded:
            return None
        if not has_known_zone(value):
            if self._kinds and type(zone) is ZoneInfo:
                return None
            self._note(f"a time zone of {type(zone).__module__} becomes a fixed offset")
        return self._own(ZONE, pack_time(value))


def _are_alike(value: object, decoded: object) -> bool:
    """Tell whether two values of different types have corresponding items."""
    if is_record(type(value)):
        return is_record(type(decoded))
    kinds = list | tuple, set | frozenset
    return any(isinstance(value, each) and isinstance(decoded, each) for each in kinds)


def corrected(
    value: Any, correction: Correction | None, shared: dict[Any, Any] | None = None
) -> Any:
    """Return a freshly decoded value with its correction. The value may be changed.

    `shared` collects the objects of a snapshot that are in several places, by their numbers.
    """
    if correction is None:
        return value
    kind, detail, items = correction
    cls: Any = type(value)
    if kind == SHARED and shared is not None:
        number, own = detail
        key = number, cls if is_record(cls) else None  # a new version may have two classes for it
        if key not in shared:
            shared[key] = corrected(value, own, shared)
        return shared[key]
    if kind == NUMBER:
        return detail
    if kind == ZONE:
        return unpack_time(cls, detail)
    if is_record(cls):
        for name in items.keys() & attributes_of(value).keys():
            set_attribute(value, name, corrected(getattr(value, name), items[name], shared))
        return value
    if isinstance(value, set | frozenset):
        return cls(corrected(each, items.get(canonical(each)), shared) for each in value)
    parts = [*value, *value.values()] if cls is dict else [*value]
    for at, each in items.items():
        parts[at] = corrected(parts[at], each, shared)
    if cls is not dict:
        return getattr(cls, "_make", cls)(parts)
    value = dict(zip(parts[: len(value)], parts[len(value) :], strict=True))
    if kind == DEFAULT:
        return defaultdict(_FACTORIES[detail], value)
    return Counter(value) if kind == COUNTER else value
