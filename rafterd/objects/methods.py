"""Commands and queries: how they are declared, and how their calls are encoded.

A request is `[key, arguments]`, followed by the time zones of the arguments if they have any. The
key is the method's name and a hash of its parameters, so a replica never misreads arguments.
"""

from __future__ import annotations

import contextlib
import inspect
import re
from collections.abc import Callable, Coroutine, Sequence
from functools import cached_property
from types import GenericAlias, MethodType
from typing import (
    Any,
    Concatenate,
    Final,
    Generic,
    ParamSpec,
    Protocol,
    Self,
    TypeAlias,
    TypeVar,
    overload,
)

import msgspec
from xxhash import xxh32_hexdigest

from rafter_core.slices import finish
from rafterd.library.api.errors import GroupError
from rafterd.objects.copies import Copier
from rafterd.objects.corrections import ZONE, Comparer, corrected
from rafterd.objects.defaults import separate_instances
from rafterd.objects.errors import InvalidArgument, Unsupported
from rafterd.objects.misfits import text_of
from rafterd.objects.replies import (
    INVALID,
    RAISED,
    RETURNED,
    UNSENDABLE,
    UNSUPPORTED,
    Reply,
    error_in,
    failure,
    raised,
)
from rafterd.objects.shapes import CODING_ERRORS, TIMESTAMP, Added, Shape, encode, type_hints
from rafterd.objects.syntax import remember_source

P = ParamSpec("P")
R = TypeVar("R")
F = TypeVar("F", bound=Callable[[Any], None])

Raises: TypeAlias = type[Exception] | tuple[type[Exception], ...]

_NAMED: Final = inspect.Parameter.KEYWORD_ONLY
_VARIADIC: Final = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
_find_zones: Final = Comparer(ZONE).find


class Async:
    """Tells type checkers that a proxy's calls are awaited: `class AsyncBank(Bank, Async): ...`."""

    __slots__ = ()


class Method(Generic[P, R]):
    """A command or query. On an instance of its class, it is an ordinary method."""

    def __init__(
        self, function: Callable[..., R], raises: Raises, *, is_command: bool, rollback: bool
    ) -> None:
        self.function = function
        self.name = function.__qualname__
        self.raises = raises if isinstance(raises, tuple) else (raises,)
        self.is_command = is_command
        self.rolls_back = rollback and bool(self.raises)
        self.keeps_changes = is_command and not rollback and bool(self.raises)
        self.__doc__ = function.__doc__
        _check_plain(function)
        remember_source(function.__code__.co_filename, function.__globals__)
        parameters = [*inspect.signature(function).parameters.values()]
        if not parameters or any(each.kind in _VARIADIC for each in parameters):
            raise TypeError(f"{self.name} needs `self`, and cannot have *args or **kwargs")
        if not all(isinstance(each, type) and issubclass(each, Exception) for each in self.raises):
            raise TypeError(f"{self.name}: `raises` must be an exception class or a tuple of them")
        self._signature = inspect.Signature(parameters[1:])
        self._names = [each.name for each in parameters[1:]]
        self._named = [each.name for each in parameters if each.kind is _NAMED]

    def __set_name__(self, owner: type, _name: str) -> None:
        separate_instances(owner)

    @overload
    def __get__(self, instance: None, owner: type, /) -> Self: ...
    @overload
    def __get__(self, instance: Async, owner: type, /) -> Callable[P, Coroutine[Any, Any, R]]: ...
    @overload
    def __get__(self, instance: object, owner: type, /) -> Callable[P, R]: ...
    def __get__(self, instance: object, owner: type | None = None, /) -> Any:
        return self if instance is None else MethodType(self.function, instance)

    @cached_property
    def _shapes(self) -> tuple[str, Shape, Shape]:
        """The key, the arguments and the result. Annotations may name classes defined later."""
        hints = type_hints(self.function)
        types = tuple(hints.get(name, Any) for name in self._names)
        arguments = Shape(GenericAlias(tuple, types), f"an argument of {self.name}")
        result = Shape(hints.get("return", Any), f"the result of {self.name}")
        return self._key_for(arguments.text), arguments, result

    def _key_for(self, text: str) -> str:
        digest = xxh32_hexdigest(f"{','.join(self._names)}:{text}".encode())
        return f"{self.function.__name__}#{digest}"

    @cached_property
    def _earlier_keys(self) -> dict[str, Added]:
        return {self._key_for(text): each for text, each in self._shapes[1].earlier.items()}

    def _had_key(self, key: str) -> bool:
        """Tell whether it had a key before fields were added to the records in its arguments."""
        return key.partition("#")[0] == self.function.__name__ and key in self._earlier_keys

    @property
    def key(self) -> str:
        """The name in requests. Raises TypeError for an annotation that cannot be encoded."""
        return self._shapes[0]

    # The caller -------------------------------------------------------------------------------

    def encode(self, /, *args: P.args, **kwargs: P.kwargs) -> bytes:
        """Return a call as a command or question for a group, or for `simulate`.

        Defaults are filled in here. Raises InvalidArgument.
        """
        key, shape, _ = self._shapes
        values: Sequence[object] = args
        try:
            if kwargs or self._named or len(args) != len(self._names):
                bound = self._signature.bind(*args, **kwargs)
                bound.apply_defaults()
                values = [*bound.arguments.values()]
            packed, decoded = shape.send(values)
            zones = _zones(values, decoded) if shape.has_times and TIMESTAMP.search(packed) else ()
        except CODING_ERRORS as error:
            text = re.sub(r"`\$\[(\d+)\]", lambda at: f"`{self._names[int(at[1])]}", text_of(error))
            raise InvalidArgument(f"{self.name}(): {text}") from None
        return encode((key, msgspec.Raw(packed), *zones))

    def _adapted(self, request: bytes, reply: Any) -> bytes:
        """Return a refused request in a form that a group within an upgrade accepts, if any."""
        _, packed, *zones = msgspec.msgpack.decode(request, type=list[msgspec.Raw])
        if reply[0] == UNSUPPORTED and isinstance(reply[-1], list | tuple):
            shape = self._shapes[1]
            for each in filter(self._had_key, reply[-1]):
                if shape.has_defaults(shape.read(packed), self._earlier_keys[each]):
                    return encode((each, packed, *zones))
        return request

    def decode(self, reply: Any) -> R:
        """Return the value in the group's reply to `encode`, or raise its exception."""
        match reply:
            case [status, payload, *rest] if isinstance(status, int) and isinstance(payload, bytes):
                pass  # class patterns would take three times as long
            case _:
                raise GroupError(f"{self.name}: the group's machine is not a replicated class")
        if status == RETURNED:
            try:
                value: R = self._shapes[2].read(payload)
                if rest and isinstance(rest[-1], bytes):
                    value = corrected(value, msgspec.msgpack.decode(rest[-1]))
            except CODING_ERRORS as error:
                raise GroupError(
                    f"{self.name} was executed, but its result does not match its annotation: "
                    f"{text_of(error)}"
                ) from None
            return value
        if status == RAISED:
            raise error_in(payload, self.raises, self.name)
        kind = {INVALID: InvalidArgument, UNSUPPORTED: Unsupported}.get(status, GroupError)
        raise kind(f"{self.name}: {payload.decode()}")

    # The replica ------------------------------------------------------------------------------

    @cached_property
    def _decoders(self) -> list[Callable[[Any], Any]]:
        return [self._shapes[1].reader(is_exact=each) for each in (False, True)]

    def run(
        self, state: object, packed: msgspec.Raw, zones: bytes = b"", is_exact: bool = True
    ) -> Reply:
        """Call the method, and encode its outcome before the state can change again.

        See `decode_model` for `is_exact`.
        """
        try:
            values = self._decoders[is_exact](packed)
        except CODING_ERRORS:
            return failure(INVALID, "the arguments do not match the annotations")
        if zones:
            values = corrected(values, msgspec.msgpack.decode(zones))
        try:
            if self._named:
                named = dict(zip(self._named, values[-len(self._named) :], strict=True))
                result = self.function(state, *values[: -len(named)], **named)
            else:
                result = self.function(state, *values)
        except self.raises as error:
            return raised(error, self.raises)
        return self._reply(result)

    def _reply(self, result: object) -> Reply:
        shape = self._shapes[2]
        try:
            # Sorted sets make the reply equal on all replicas.
            payload = shape.encode(
                finish(Copier(encode).copy(result)) if shape.has_sets else result
            )
        except CODING_ERRORS as error:
            return failure(UNSENDABLE, f"it was executed, but its result cannot be sent: {error}")
        if shape.has_times and TIMESTAMP.search(payload):
            with contextlib.suppress(*CODING_ERRORS):
                return RETURNED, payload, *_zones(result, shape.read(payload))
        return RETURNED, payload


def _zones(value: object, decoded: object) -> tuple[bytes, ...]:
    correction = _find_zones(value, decoded)
    return () if correction is None else (encode(correction),)


def _check_plain(function: Callable[..., Any]) -> None:
    kinds = inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction
    if not inspect.isfunction(function) or any(is_kind(function) for is_kind in kinds):
        raise TypeError(f"{function!r} must be a plain method, without `async` or `yield`")


class _Decorator(Protocol):
    def __call__(self, function: Callable[Concatenate[Any, P], R], /) -> Method[P, R]: ...


@overload
def command(function: Callable[Concatenate[Any, P], R], /) -> Method[P, R]: ...
@overload
def command(*, raises: Raises = (), rollback: bool = True) -> _Decorator: ...
def command(function: Any = None, /, *, raises: Raises = (), rollback: bool = True) -> Any:
    """Mark a method that changes the state. Each call takes effect once on every replica.

    An exception undoes the command's changes, at the cost of one copy of the state, and reaches
    the caller. One in `raises` is expected: it keeps its class, and is not reported as a bug. With
    `rollback=False` these undo nothing, which suits a method that raises before any change.
    """

    def mark(function: Any) -> Any:
        return Method(function, raises, is_command=True, rollback=rollback)

    return mark if function is None else mark(_not_a_class(function))


@overload
def query(function: Callable[Concatenate[Any, P], R], /) -> Method[P, R]: ...
@overload
def query(*, raises: Raises = ()) -> _Decorator: ...
def query(function: Any = None, /, *, raises: Raises = ()) -> Any:
    """Mark a method that only reads the state. One replica executes it.

    An exception in `raises` reaches the caller. Any other arrives as a GroupError.
    """

    def mark(function: Any) -> Any:
        return Method(function, raises, is_command=False, rollback=False)

    return mark if function is None else mark(_not_a_class(function))


def _not_a_class(function: object) -> object:
    if isinstance(function, type | tuple):
        raise TypeError(f"pass exceptions by name: raises={function!r}")
    return function


def timer(function: F) -> F:
    """Mark the method that runs at the time given to `wake_at`, as a command does."""
    _check_plain(function)
    vars(function)["is_rafter_timer"] = True
    return function


def new_in_release(function: Callable[P, R]) -> Callable[P, R]:
    """Mark a command of a ready type that the previous release lacks, for `hold_upgrade`."""
    vars(function)["is_rafter_new"] = True
    return function


def signalled(function: Callable[P, R]) -> Callable[P, R]:
    """Mark a query whose waiting callers are woken by a `signal` with its first argument."""
    vars(function)["is_rafter_signalled"] = True
    return function
