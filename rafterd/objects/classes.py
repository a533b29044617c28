"""A replicated class: its declared state, its methods and its earlier versions."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any, ClassVar, Final, NamedTuple, TypeVar, get_args, get_origin

from rafterd.objects.methods import Method, type_hints
from rafterd.objects.shapes import CODING_ERRORS, Shape, canonical, encode

C = TypeVar("C", bound=type)
_LINEAGE: Final = "__rafter_version__"

PART_BYTES: Final = 128 << 10
PART_ITEMS_MAX: Final = 1024


class _Lineage(NamedTuple):
    number: int = 1
    previous: type | None = None
    upgrade: Callable[[Any, Any], None] | None = None


def version(number: int, *, previous: type | None = None) -> Callable[[C], C]:
    """Declare a class as the successor of `previous`. A class without this is version 1.

    A group runs `previous` until all members have the new class. Then attributes with the same name
    and type are copied, and the new class's `upgrade(self, old)` is called, if it defines one.
    """

    def declare(cls: C) -> C:
        if number < 1 or (previous is not None and _lineage(previous).number != number - 1):
            raise TypeError(
                f"{cls.__name__} cannot be version {number}: versions count from 1, and "
                "`previous` must be the one before"
            )
        upgrade = vars(cls).get("upgrade")
        lineage = _Lineage(number, previous, upgrade if inspect.isfunction(upgrade) else None)
        setattr(cls, _LINEAGE, lineage)
        return cls

    return declare


def _lineage(cls: type) -> _Lineage:
    return getattr(cls, _LINEAGE, _Lineage())


def _attributes(cls: type) -> dict[str, Any]:
    return {name: each for base in cls.__mro__[-2::-1] for name, each in vars(base).items()}


def methods_of(cls: type) -> dict[str, Method[..., Any]]:
    """Return the commands and queries of a class by name. Raises TypeError."""
    if not isinstance(cls, type):
        raise TypeError(f"expected a class, not {cls!r}")
    found = {name: each for name, each in _attributes(cls).items() if isinstance(each, Method)}
    for base in cls.__mro__[1:]:
        for name, each in vars(base).items():
            if isinstance(each, Method) and name not in found and callable(getattr(cls, name)):
                raise TypeError(f"{cls.__name__}.{name} overrides {each.name}: mark it as well")
    if not found:
        raise TypeError(f"{cls.__name__} has no method marked with @command or @query")
    return found


class Version:
    """One version of a class. Raises TypeError if the class cannot be replicated."""

    def __init__(self, cls: type) -> None:
        methods = methods_of(cls).values()
        self.cls = cls
        self.name = cls.__name__
        self.number, previous, self._upgrade = _lineage(cls)
        self.previous = None if previous is None else version_of(previous)
        self.commands = {each.key: each for each in methods if each.is_command}
        self.queries = {each.key: each for each in methods if not each.is_command}
        hints, attributes = type_hints(cls), _attributes(cls)
        self.fields = {
            name: Field(annotation, f"{self.name}.{name}")
            for name, annotation in sorted(hints.items())
            if ClassVar not in (annotation, get_origin(annotation))
        }
        self.layout = {name: field.shape.text for name, field in self.fields.items()}
        timers = [each for each in attributes.values() if hasattr(each, "is_rafter_timer")]
        if len(timers) > 1:
            raise TypeError(f"{self.name} has several timers: one can do the work of all")
        self.timer: Callable[[Any], None] | None = timers[0] if timers else None
        self._refuse(
            name for name, each in attributes.items() if name not in hints and _is_data(name, each)
        )
        if self.previous is not None and self._upgrade is None:
            lost = self.previous.layout.items() - self.layout.items()
            if lost:
                raise TypeError(
                    f"{self.name} removes or changes `{min(lost)[0]}` of {self.previous.name}: "
                    "define `upgrade(self, old)`"
                )
        self.new()

    def new(self) -> Any:
        """Return the initial state, which shares nothing with the class or other instances."""
        try:
            state = self.cls()
        except TypeError as error:
            raise TypeError(f"{self.name}() must work without arguments: {error}") from error
        return self._as_restored(state)

    def upgraded(self, old: object) -> Any:
        """Return the state that follows one of the previous version."""
        assert self.previous is not None, "the machine has checked that"
        state = self.new()
        for name, _ in sorted(self.previous.layout.items() & self.layout.items()):
            setattr(state, name, self.fields[name].restored(getattr(old, name)))
        if self._upgrade is not None:
            self._upgrade(state, old)
        return self._as_restored(state)

    def check_attributes(self, state: object) -> None:
        """Raise TypeError if a snapshot would lose an attribute."""
        slots = [name for name, each in _attributes(self.cls).items() if _is_slot(name, each)]
        self._refuse({*getattr(state, "__dict__", ()), *slots} - self.fields.keys())

    def _as_restored(self, state: object) -> object:
        self.check_attributes(state)
        for name, field in self.fields.items():
            if not hasattr(state, name):
                raise TypeError(f"{self.name}.{name} has no initial value")
            setattr(state, name, field.restored(getattr(state, name)))
        return state

    def _refuse(self, undeclared: Iterable[str]) -> None:
        if name := min(undeclared, default=""):
            raise TypeError(
                f"{self.name}.{name} is not declared, so a snapshot would lose it: annotate it in "
                f"the class body, as in `{name}: int = 0`, or with ClassVar if it is a constant"
            )


def _is_slot(name: str, value: object) -> bool:
    return inspect.ismemberdescriptor(value) and not name.startswith("__")


def _is_data(name: str, value: object) -> bool:
    """Tell whether a class attribute looks like state, and not like a constant or a method."""
    is_value = isinstance(value, int | float | str | bytes | list | dict | set | tuple | None)
    return is_value and not (name.isupper() or name.startswith("__"))


@functools.cache
def version_of(cls: type) -> Version:
    """Return the description of a class. Raises TypeError."""
    return Version(cls)


class Field:
    """One declared attribute of a replicated class: its copies, snapshots and digests.

    Dicts are never sorted: their order is state, which a restored replica must have too.
    """

    def __init__(self, annotation: Any, where: str) -> None:
        self.shape = Shape(annotation, where)
        self._where = where
        origin, items = get_origin(annotation), get_args(annotation)
        self._container = origin if origin in (dict, list, set) else None
        self._is_flat = bool(self._container and items) and all(
            Shape(each, where).is_immutable for each in items
        )
        self._is_cheap = self._is_flat or self.shape.is_immutable

    def save(self, value: Any) -> Any:
        """Return what later changes of the value do not affect, for `load`."""
        if self.shape.is_immutable:
            return value
        return value.copy() if self._is_flat else encode(value)

    def load(self, saved: Any) -> Any:
        """Return the value that `save` got."""
        return saved if self._is_cheap else self.shape.decode(saved)

    def restored(self, value: Any) -> Any:
        """Return a value as a replica has it after a snapshot. Raises TypeError."""
        try:
            return self.shape.decode(encode(value))
        except CODING_ERRORS as error:
            raise self._mismatch(error) from None

    def capture(self, value: Any) -> Iterable[bytes]:
        """Return the encoded parts of a value, which another thread may read later.

        Each part is decoded once, since a snapshot that cannot be restored must not replace the
        log. Raises TypeError, now or then.
        """
        if self._container is not None and type(value) is not self._container:
            raise self._mismatch(f"it is a {type(value).__name__}")
        return self._parts(self.save(value)) if self._is_cheap else [*self._parts(value)]

    def add_part(self, value: Any, packed: bytes) -> Any:
        """Return `value`, which is None at first, with the next part of `capture`."""
        part = self.shape.decode(packed)
        if value is None:
            return part
        if isinstance(value, list):
            value += part
        else:
            value |= part
        return value

    def digest(self, value: Any) -> bytes:
        """Return bytes that are equal on replicas with equal values."""
        value = self.restored(value)
        return canonical(value).encode() if self.shape.has_sets else encode(value)

    def _parts(self, value: Any) -> Iterator[bytes]:
        if self._container is None or not value:
            yield self._checked(value)
            return
        items, count = iter(value.items() if self._container is dict else value), 16
        while part := self._container(islice(items, count)):
            packed = self._checked(part)
            count = max(1, min(2 * count, count * PART_BYTES // len(packed), PART_ITEMS_MAX))
            yield packed

    def _checked(self, value: Any) -> bytes:
        try:
            packed = encode(value)
            decoded = self.shape.decode(packed)
        except CODING_ERRORS as error:
            raise self._mismatch(error) from None
        # NaN, and instances without __eq__, differ from their copies.
        if decoded != value and canonical(decoded) != canonical(value):
            raise self._mismatch("a snapshot would change it, such as a tuple to a list")
        return packed

    def _mismatch(self, reason: object) -> TypeError:
        return TypeError(f"{self._where} does not match its annotation: {reason}")
