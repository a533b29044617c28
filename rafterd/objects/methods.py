"""Commands and queries: how they are declared, and how their calls and replies are encoded.

A request is `[key, arguments]`. The key is the method's name and a hash of its parameters, so a
replica never misreads arguments. A reply is `[status, payload]`.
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
    cast,
    get_type_hints,
    overload,
)

import msgspec
from xxhash import xxh32_hexdigest

from rafterd.library.api.errors import GroupError
from rafterd.objects.errors import InvalidArgument, Unsupported
from rafterd.objects.shapes import CODING_ERRORS, Shape, encode

P = ParamSpec("P")
R = TypeVar("R")
F = TypeVar("F", bound=Callable[[Any], None])

Reply: TypeAlias = tuple[int, bytes]
Raises: TypeAlias = type[Exception] | tuple[type[Exception], ...]

RETURNED: Final = 0
RAISED: Final = 1
INVALID: Final = 2
UNSUPPORTED: Final = 3
UNSENDABLE: Final = 4

_NAMED: Final = inspect.Parameter.KEYWORD_ONLY
_VARIADIC: Final = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
_encode_sorted: Final = msgspec.msgpack.Encoder(order="deterministic").encode


class Async:
    """Tells type checkers that a proxy's calls are awaited: `class AsyncBank(Bank, Async): ...`."""

    __slots__ = ()


def failure(status: int, text: str) -> Reply:
    """Return a reply with a message."""
    return status, text.encode(errors="backslashreplace")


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
        self.__doc__ = function.__doc__
        _check_plain(function)
        parameters = [*inspect.signature(function).parameters.values()]
        if not parameters or any(each.kind in _VARIADIC for each in parameters):
            raise TypeError(f"{self.name} needs `self`, and cannot have *args or **kwargs")
        if not all(isinstance(each, type) and issubclass(each, Exception) for each in self.raises):
            raise TypeError(f"{self.name}: `raises` must be an exception class or a tuple of them")
        self._signature = inspect.Signature(parameters[1:])
        self._names = [each.name for each in parameters[1:]]
        self._named = [each.name for each in parameters if each.kind is _NAMED]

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
        digest = xxh32_hexdigest(f"{','.join(self._names)}:{arguments.text}".encode())
        return f"{self.function.__name__}#{digest}", arguments, result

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
            packed = encode(values)
            shape.decode(packed)
        except CODING_ERRORS as error:
            text = re.sub(r"`\$\[(\d+)\]", lambda at: f"`{self._names[int(at[1])]}", str(error))
            raise InvalidArgument(f"{self.name}(): {text}") from None
        return encode((key, msgspec.Raw(packed)))

    def decode(self, reply: Any) -> R:
        """Return the value in the group's reply to `encode`, or raise its exception."""
        match reply:
            case [int(status), bytes(payload), *_]:
                pass
            case _:
                raise GroupError(f"{self.name}: the group's machine is not a replicated class")
        if status == RETURNED:
            try:
                return cast("R", self._shapes[2].decode(payload))
            except CODING_ERRORS as error:
                raise GroupError(
                    f"{self.name} was executed, but its result does not match its annotation: "
                    f"{error}"
                ) from None
        if status == RAISED:
            raise self._unpack_error(*msgspec.msgpack.decode(payload))
        kind = {INVALID: InvalidArgument, UNSUPPORTED: Unsupported}.get(status, GroupError)
        raise kind(f"{self.name}: {payload.decode()}")

    def _unpack_error(self, name: str, args: list[Any], attributes: dict[str, Any]) -> Exception:
        cls = next((each for each in self.raises if each.__name__ == name), None)
        if cls is None:
            return GroupError(f"{self.name} raised {name}{tuple(args)}, which is not declared here")
        error = cls.__new__(cls)  # its __init__ may take other arguments than `args`
        base: Any = next(each for each in cls.__mro__ if each.__module__ == "builtins")
        error.args = tuple(args)
        with contextlib.suppress(TypeError):
            base.__init__(error, *args)
        vars(error).update(attributes)
        with contextlib.suppress(*CODING_ERRORS):
            for each, annotation in type_hints(cls).items():
                if each in attributes:
                    vars(error)[each] = msgspec.convert(attributes[each], annotation)
        return error

    # The replica ------------------------------------------------------------------------------

    def run(self, state: object, packed: msgspec.Raw) -> Reply:
        """Call the method, and encode its outcome before the state can change again."""
        _, arguments, shape = self._shapes
        try:
            values = arguments.decode(packed)
        except CODING_ERRORS:
            return failure(INVALID, "the arguments do not match the annotations")
        try:
            if self._named:
                named = dict(zip(self._named, values[-len(self._named) :], strict=True))
                result = self.function(state, *values[: -len(named)], **named)
            else:
                result = self.function(state, *values)
        except self.raises as error:
            return RAISED, self._pack_error(error)
        if shape.has_sets:
            with contextlib.suppress(*CODING_ERRORS):
                return RETURNED, _encode_sorted(result)
        try:
            return RETURNED, encode(result)
        except CODING_ERRORS as error:
            return failure(UNSENDABLE, f"it was executed, but its result cannot be sent: {error}")

    def _pack_error(self, error: Exception) -> bytes:
        name = next(each.__name__ for each in type(error).__mro__ if each in self.raises)
        attributes = {key: _sendable(value) for key, value in vars(error).items()}
        return encode((name, [*map(_sendable, error.args)], attributes))


def _sendable(value: object) -> object:
    try:
        return msgspec.Raw(encode(value))
    except CODING_ERRORS:
        return ascii(value)


def _check_plain(function: Callable[..., Any]) -> None:
    kinds = inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction
    if not inspect.isfunction(function) or any(is_kind(function) for is_kind in kinds):
        raise TypeError(f"{function!r} must be a plain method, without `async` or `yield`")


def type_hints(owner: Any) -> dict[str, Any]:
    """Return the annotations of a class or function. Raises TypeError."""
    try:
        return get_type_hints(owner, include_extras=True)
    except NameError as error:
        raise TypeError(
            f"cannot resolve the annotations of {owner.__qualname__}: {error}. Define or import "
            "the type at module level"
        ) from None


class _Decorator(Protocol):
    def __call__(self, function: Callable[Concatenate[Any, P], R], /) -> Method[P, R]: ...


@overload
def command(function: Callable[Concatenate[Any, P], R], /) -> Method[P, R]: ...
@overload
def command(*, raises: Raises = (), rollback: bool = True) -> _Decorator: ...
def command(function: Any = None, /, *, raises: Raises = (), rollback: bool = True) -> Any:
    """Mark a method that changes the state. Every replica executes each call exactly once.

    An exception in `raises` reaches the caller, and undoes the command's changes. For that the
    state is copied before each call; `rollback=False` saves the copy, for a method that raises only
    before it changes anything. Any other exception stops the group.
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
