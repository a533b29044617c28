"""Copies a state exactly, as `copy.deepcopy` does, but faster and in short steps."""

from __future__ import annotations

import contextlib
import copy
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Container, Generator, Iterable
from datetime import date, datetime, timedelta
from datetime import time as time_of_day
from decimal import Decimal
from enum import Enum
from itertools import chain
from operator import is_
from typing import Any, Final, TypeAlias, TypeVar
from uuid import UUID

from rafterd.objects.records import (
    attributes_of,
    has_only_dict,
    is_constant,
    is_frozen,
    is_record,
    set_attribute,
    shallow_copy,
)

T = TypeVar("T")
Steps: TypeAlias = Generator[None, None, T]
"""Long work that yields after about a millisecond, and reports no cost."""

ATOMS: Final = frozenset(
    {
        type(None),
        bool,
        int,
        float,
        str,
        bytes,
        Decimal,
        UUID,
        datetime,
        date,
        time_of_day,
        timedelta,
    }
)
DICTS: Final = frozenset({dict, defaultdict, Counter})
STEP_ITEMS: Final = 256
_FILLED_ITEMS: Final = 4096

_are_atoms: Final = ATOMS.issuperset


class Copier:
    """Makes one copy. Types, order and shared objects are kept.

    Each mutable object is first copied shallowly, and its items are replaced later, so neither the
    size nor the depth of the state makes a step long. With `order`, sets become tuples
    that are sorted by that key. `flat` is that of the copier that has made the original, and
    `is_tree` says that it has found nothing `shared`.
    """

    def __init__(
        self,
        order: Callable[[Any], bytes] | None = None,
        flat: Container[int] = (),
        *,
        is_tree: bool = False,
    ) -> None:
        self._order = order
        self._is_tree = is_tree
        self._known_flat = flat
        self.flat: set[int] = set()
        """The `id`s of the large containers in the copy that have only immutable items."""
        self.made: dict[int, Any] = {}
        """The copies so far, by the `id` of the original."""
        self.shared: set[int] = set()
        """The `id`s of the copies that are in several places."""
        self._shallow: list[Any] = []

    def copy(self, value: T) -> Steps[T]:
        """Return a copy of a value, which must not change meanwhile."""
        result: T = self._begin(value)
        shallow, begin, count = self._shallow, self._begin, 0
        while shallow:
            made = shallow.pop()
            cls = type(made)
            if cls is list or cls is set or cls in DICTS:
                yield from self._fill(made)
                count += len(made)
            else:
                for name, each in attributes_of(made).items():
                    if type(each) not in ATOMS:
                        set_attribute(made, name, begin(each))
                count += 2
            if count >= STEP_ITEMS:
                count = 0
                yield
        return result

    def _fill(self, made: Any) -> Steps[None]:
        """Replace the mutable items in the shallow copy of a container."""
        is_dict = type(made) in DICTS
        items = [*made, *made.values()] if is_dict else [*made]
        size, is_flat, count = len(made), True, 0
        for at in range(0, len(items), STEP_ITEMS):
            if count >= STEP_ITEMS:
                count = 0
                yield
            part = items[at : at + STEP_ITEMS]
            count += STEP_ITEMS // 32
            if not _are_atoms(map(type, part)):
                count = STEP_ITEMS
                items[at : at + STEP_ITEMS] = copies = self._begin_each(part)
                is_flat = is_flat and all(map(is_, part, copies))
        if is_flat:
            if size > STEP_ITEMS:
                self.flat.add(id(made))
            return
        made.clear()
        for at in range(0, size, _FILLED_ITEMS):
            if at:
                yield
            end = min(at + _FILLED_ITEMS, size)
            if is_dict:
                dict.update(made, zip(items[at:end], items[size + at : size + end], strict=True))
            else:
                (made.extend if type(made) is list else made.update)(items[at:end])

    def _begin_each(self, values: list[Any]) -> list[Any]:
        """Do as `_begin` for each value; at once for distinct records with immutable fields."""
        cls: Any
        cls, *others = {*map(type, values)}
        if others or not has_only_dict(cls) or is_frozen(cls):
            return [*map(self._begin, values)]
        ids, fields = (
            [] if self._is_tree else [*map(id, values)],
            [each.__dict__ for each in values],
        )
        is_flat = _are_atoms(map(type, chain.from_iterable(map(dict.values, fields))))
        if not (is_flat and len({*ids}) == len(ids) and self.made.keys().isdisjoint(ids)):
            return [*map(self._begin, values)]
        copies: list[Any] = [*map(object.__new__, [cls] * len(values))]
        assign = setattr if cls.__setattr__ is object.__setattr__ else object.__setattr__
        for each, own in zip(copies, fields, strict=True):
            assign(each, "__dict__", own.copy())
        self.made.update(zip(ids, copies, strict=False))
        return copies

    def _begin(self, value: Any) -> Any:
        cls = type(value)
        if cls in ATOMS:
            return value
        made = self.made.get(id(value))
        if made is not None:
            self.shared.add(id(made))
            return made
        if self._order and (cls is set or cls is frozenset):
            made = tuple(sorted(map(self._begin, value), key=self._order))
        elif cls is list or cls is set or cls in DICTS:
            made = value.copy()
            is_flat = len(made) <= STEP_ITEMS and _are_atoms(map(type, made))
            is_flat = is_flat and (cls not in DICTS or _are_atoms(map(type, made.values())))
            if not is_flat and id(value) not in self._known_flat:
                self._shallow.append(made)
        elif cls is tuple or cls is frozenset or _is_named_tuple(value):
            if _are_atoms(map(type, value)):
                return value
            made = getattr(cls, "_make", cls)([*map(self._begin, value)])
        elif is_record(cls):
            is_flat = _are_atoms(map(type, attributes_of(value).values()))
            made = value if is_flat and is_constant(cls) else shallow_copy(value)
            if not is_flat:
                self._shallow.append(made)
        elif isinstance(value, Enum):
            return value
        else:
            self.shared.add(0)  # deepcopy may share objects, and does not tell which
            made = value  # what cannot be copied, such as a lock, is no state
            with contextlib.suppress(TypeError, copy.Error):
                made = copy.deepcopy(value, self.made)
        self.made[id(value)] = made
        return made


def _is_named_tuple(value: object) -> bool:
    return isinstance(value, tuple) and hasattr(value, "_make") and not hasattr(value, "__dict__")


class Checkpoint:
    """A copy of the attributes of a state, which never changes once it is complete.

    The state must not change before `finish` has ended. Several threads may run that together.
    The attributes in `flat` are containers that are known to have only immutable items.
    """

    def __init__(self, state: object, flat: Iterable[str] = ()) -> None:
        copier, attributes = Copier(), {**attributes_of(state)}
        copier.made.update({id(attributes[name]): attributes[name].copy() for name in flat})
        self.shared = copier.shared
        self.flat = copier.flat
        self.seconds = 0.0
        """How long the copying has taken."""
        self.is_complete = False
        self.values: dict[str, Any] = {}
        self._steps = copier.copy(attributes)
        self._lock = threading.Lock()
        self._error: BaseException | None = None

    def finish(self) -> Steps[dict[str, Any]]:
        """Complete the copy, and return it."""
        while not self._step():
            yield
        return self.values

    def _step(self) -> bool:
        with self._lock:
            if self._error is not None:
                raise self._error
            if not self.is_complete:
                began = time.perf_counter()
                try:
                    next(self._steps)
                except StopIteration as end:
                    self.values, self.is_complete = end.value, True
                except BaseException as error:
                    self._error = error
                    raise
                self.seconds += time.perf_counter() - began
            return self.is_complete
