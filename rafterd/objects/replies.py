"""The replies of replicated classes, and how exceptions travel in them.

A reply is `[status, payload, ...]`. That of a query continues with the time of the timer. Then may
follow the time zones of a result, or the keys that the group has in place of an unsupported one.
"""

from __future__ import annotations

import builtins
import contextlib
from typing import Any, Final, TypeAlias

import msgspec

from rafterd.library.api.errors import GroupError
from rafterd.objects.shapes import CODING_ERRORS, encode, type_hints

Reply: TypeAlias = tuple[int, bytes, *tuple[Any, ...]]

RETURNED: Final = 0
RAISED: Final = 1
INVALID: Final = 2
UNSUPPORTED: Final = 3
UNSENDABLE: Final = 4

_TEXT_LENGTH_MAX: Final = 10_000
_NOT_REBUILT: Final = (StopIteration, StopAsyncIteration, BaseExceptionGroup)
"""Coroutines cannot raise the first two, and the last needs its members."""


def failure(status: int, text: str) -> tuple[int, bytes]:
    """Return a reply with a message."""
    return status, text.encode(errors="backslashreplace")


NOT_A_CALL: Final = failure(INVALID, "the request is not a call: use a proxy, or Method.encode")


def is_ordinary(error: BaseException) -> bool:
    """Tell whether an exception is a call's result under the rules of 0.5.0."""
    if not isinstance(error, Exception):
        return False
    if isinstance(error, OSError):
        return error.errno is None
    return not isinstance(error, MemoryError | ImportError | SystemError | Warning)


def raised(error: BaseException, declared: tuple[type[Exception], ...]) -> Reply:
    """Return the reply for an exception. An undeclared one of the application has only its text."""
    cls = next((each for each in type(error).__mro__ if each in declared), type(error))
    if cls in declared:
        attributes = {key: _sendable(value) for key, value in vars(error).items()}
        return RAISED, encode((cls.__name__, [*map(_sendable, error.args)], attributes))
    if cls.__module__ == "builtins":
        return RAISED, encode((cls.__name__, [*map(_sendable, error.args)], {}))
    text = "(no text)"
    with contextlib.suppress(Exception):
        text = str(error)[:_TEXT_LENGTH_MAX].encode(errors="backslashreplace").decode()
    return RAISED, encode((f"{cls.__name__} ", [text], {}))  # the space keeps it from any class


def _sendable(value: object) -> object:
    with contextlib.suppress(*CODING_ERRORS):
        return msgspec.Raw(encode(value))
    with contextlib.suppress(Exception):
        return ascii(value)
    return type(value).__name__


def error_in(payload: bytes, declared: tuple[type[Exception], ...], where: str) -> Exception:
    """Rebuild the exception in a reply of the method `where`."""
    name, args, attributes = msgspec.msgpack.decode(payload)
    cls: Any = next((each for each in declared if each.__name__ == name), None)
    if cls is None:
        cls = getattr(builtins, name, None)
        is_known = isinstance(cls, type) and issubclass(cls, Exception)
        if not is_known or issubclass(cls, _NOT_REBUILT):
            return GroupError(f"{where} raised {name.strip()}: {', '.join(map(str, args))}")
    error: Exception = cls.__new__(cls)  # its __init__ may take other arguments than `args`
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
