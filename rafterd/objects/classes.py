"""A replicated class: its declared state, its methods and its earlier versions."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Iterable, Sized
from typing import Any, ClassVar, Final, NamedTuple, TypeVar, get_origin

from rafter_core.slices import finish
from rafterd.objects.copies import Copier
from rafterd.objects.corrections import COUNTER, DEFAULT, ZONE, Comparer, corrected
from rafterd.objects.defaults import is_mutable
from rafterd.objects.fields import Field
from rafterd.objects.fingerprints import TIMER, Fingerprint, Search
from rafterd.objects.methods import Method
from rafterd.objects.records import slot_names
from rafterd.objects.shapes import type_hints
from rafterd.objects.syntax import hashed

C = TypeVar("C", bound=type)
_LINEAGE: Final = "__rafter_version__"
_SAME_AS: Final = "__rafter_same_as__"
_LATER: Final = "__rafter_later__"
"""The attributes that a ready type did not have in 0.4.0."""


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


def same_as(*edits: str) -> Callable[[C], C]:
    """Declare that some edits of a class, or of code that it uses, change no result.

    The error that refuses an edited class has the arguments. Each stands for one old and one new
    body, so a later edit is noticed again. One that begins with `results:` lets one start continue
    although a call that ran again has raised in only one of its runs.
    """
    if not all(isinstance(each, str) for each in edits):
        raise TypeError(
            'same_as takes the texts from the error, as in @same_as("self.pay:1a2b3c4d")'
        )

    def declare(cls: C) -> C:
        setattr(cls, _SAME_AS, (*getattr(cls, _SAME_AS, ()), *edits))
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
        named = methods_of(cls)
        methods = named.values()
        self.cls = cls
        self.name = cls.__name__
        self.number, previous, self._upgrade = _lineage(cls)
        self.previous = None if previous is None else version_of(previous)
        self.commands = {each.key: each for each in methods if each.is_command}
        self.new_commands = {
            each.key for each in methods if hasattr(each.function, "is_rafter_new")
        }
        self.queries = {each.key: each for each in methods if not each.is_command}
        hints, attributes = type_hints(cls), _attributes(cls)
        self.fields = {
            name: Field(annotation, f"{self.name}.{name}")
            for name, annotation in sorted(hints.items())
            if ClassVar not in (annotation, get_origin(annotation))
        }
        self.layout = {name: field.shape.text for name, field in self.fields.items()}
        later = getattr(cls, _LATER, ())
        self.basic_layout = {name: text for name, text in self.layout.items() if name not in later}
        """The layout under the rules of 0.4.0."""
        self.is_ready_type = cls.__module__.startswith(f"{__package__}.")
        self.harmless: tuple[str, ...] = getattr(cls, _SAME_AS, ())
        timers = [each for each in attributes.values() if hasattr(each, "is_rafter_timer")]
        if len(timers) > 1:
            raise TypeError(f"{self.name} has several timers: one can do the work of all")
        self.timer: Callable[[Any], None] | None = timers[0] if timers else None
        undeclared = {
            name: each
            for name, each in attributes.items()
            if name not in hints and not (name.isupper() or name.startswith("__"))
        }
        self._refuse(name for name, each in undeclared.items() if _is_data(each))
        self._constants = {
            name: repr(each) for name, each in undeclared.items() if is_mutable(each)
        }
        if self.previous is not None and self._upgrade is None:
            lost = self.previous.layout.items() - self.layout.items()
            if lost:
                raise TypeError(
                    f"{self.name} removes or changes `{min(lost)[0]}` of {self.previous.name}: "
                    "define `upgrade(self, old)`"
                )
        self.new(False)
        self._find_code(named)

    def _find_code(self, methods: dict[str, Method[..., Any]]) -> None:
        classes = [one for each in self.fields.values() for one in each.shape.classes]
        first = [*self.fields, "__init__", "__post_init__", *["upgrade"] * bool(self._upgrade)]
        self.start_parts = Search(self.cls, classes).fingerprint(first)
        """The code of the initial state and of `upgrade`."""
        self._fixed = self.start_parts | self._search(classes, (), self.timer)
        self._parts = {
            each.key: self._search([*classes, *each._shapes[1].classes], [name])
            for name, each in methods.items()
            if each.is_command
        }
        parts = [one for each in (self._fixed, *self._parts.values()) for one in each.items()]
        self.code: Fingerprint = dict(sorted(parts))
        self.code_hash = hashed(self.code)

    def _search(
        self, classes: list[type], members: Iterable[str], timer: object = None
    ) -> Fingerprint:
        search = Search(self.cls, classes)
        found = search.fingerprint(members, timer)
        self._refuse(search.changed & self._constants.keys())
        return found

    def parts(self, keys: Iterable[str]) -> set[str]:
        """Return the names of the code that the state, the timer and some commands depend on."""
        found = (self._parts.get(self.command_key(key), {}) for key in keys)
        return {TIMER, *self._fixed}.union(*found)

    def command(self, key: str) -> Method[..., Any] | None:
        """Return the command that has a key, or had it before fields were added to a record."""
        return self.commands.get(key) or _formerly(key, self.commands)

    def command_key(self, key: str) -> str:
        """Return the present key of that command, or an empty string."""
        method = self.command(key)
        return method.key if method else ""

    def query(self, key: str) -> Method[..., Any] | None:
        """Do as `command` for a query."""
        return self.queries.get(key) or _formerly(key, self.queries)

    def new(self, keeps_kinds: bool) -> Any:
        """Return the initial state, which shares nothing. See `Field.converted`."""
        try:
            state = self.cls()
        except TypeError as error:
            raise TypeError(f"{self.name}() must work without arguments: {error}") from error
        return self._converted(state, keeps_kinds)

    def successor(self, old: object) -> Any:
        """Return the state that follows one of the previous version. Shared objects stay shared."""
        previous, state = self.previous, self.new(True)
        assert previous is not None, "the machine has checked that"
        kept = [name for name, _ in sorted(previous.layout.items() & self.layout.items())]
        has_same_classes = all(
            [*self.fields[name].shape.classes] == [*previous.fields[name].shape.classes]
            for name in kept
        )
        self._copy(old, state, kept, converts=not has_same_classes)
        if self._upgrade is not None:
            self._upgrade(state, old)
            self._check_declared(state)
            self._copy(state, state, self.fields, converts=True)
        return state

    def _copy(
        self, source: object, target: object, names: Iterable[str], *, converts: bool
    ) -> None:
        """Copy some attributes together. With `converts`, they get their declared types."""
        copier = Copier()
        values = finish(copier.copy({name: getattr(source, name) for name in names}))
        comparer = Comparer(ZONE, COUNTER, DEFAULT, shared=copier.shared)
        shared: dict[int, Any] = {}
        for name, value in values.items():
            made = value
            if converts:
                made = self.fields[name].converted(value, keeps_kinds=False, is_lenient=True)
                made = corrected(made, comparer.find(value, made), shared)
            setattr(target, name, made)

    def upgraded(self, old: object, keeps_kinds: bool) -> Any:
        """Do as `successor` under the rules up to 0.5.0, which separate shared objects."""
        assert self.previous is not None, "the machine has checked that"
        state = self.new(keeps_kinds)
        for name, _ in sorted(self.previous.layout.items() & self.layout.items()):
            value = getattr(old, name)
            if not self.is_ready_type:  # whose upgrade cannot fail, and must not pause the node
                value = self.fields[name].converted(value, keeps_kinds=keeps_kinds)
            setattr(state, name, value)
        if self._upgrade is not None:
            self._upgrade(state, old)
        return state if self.is_ready_type else self._converted(state, keeps_kinds)

    def check_attributes(self, state: object) -> None:
        """Raise TypeError if a snapshot would lose an attribute, or the change of a constant."""
        self._check_declared(state)
        texts = self._constants.items()
        self._refuse(name for name, text in texts if repr(getattr(self.cls, name)) != text)

    def _check_declared(self, state: object) -> None:
        self._refuse({*getattr(state, "__dict__", ()), *slot_names(self.cls)} - self.fields.keys())

    def _converted(self, state: object, keeps_kinds: bool) -> object:
        self._check_declared(state)
        for name, field in self.fields.items():
            if not hasattr(state, name):
                raise TypeError(f"{self.name}.{name} has no initial value")
            setattr(state, name, field.converted(getattr(state, name), keeps_kinds=keeps_kinds))
        return state

    def _refuse(self, undeclared: Iterable[str]) -> None:
        if name := min(undeclared, default=""):
            raise TypeError(
                f"{self.name}.{name} is not declared, so a snapshot would lose it: annotate it in "
                f"the class body, as in `{name}: int = 0`, or with ClassVar if it is a constant"
            )


def _formerly(key: str, methods: dict[str, Method[..., Any]]) -> Method[..., Any] | None:
    return next((each for each in methods.values() if each._had_key(key)), None)


def _is_data(value: object) -> bool:
    """Tell whether a class attribute looks like state, and not like a constant or a method."""
    is_empty = is_mutable(value) and isinstance(value, Sized) and len(value) == 0
    return is_empty or isinstance(
        value, int | float | str | bytes | list | dict | set | tuple | None
    )


@functools.cache
def version_of(cls: type) -> Version:
    """Return the description of a class. Raises TypeError."""
    return Version(cls)
