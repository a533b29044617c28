"""The proxy through which a program calls a replicated class."""

from __future__ import annotations

import functools
from typing import Any, NoReturn, TypeVar, overload

from rafterd.objects.classes import methods_of
from rafterd.objects.link import Awaited, Blocking, Link, finish
from rafterd.objects.methods import Async, Method

T = TypeVar("T")
A = TypeVar("A", bound=Async)


@overload
def proxy(cls: type[T], group: Blocking, *, timeout: float = 5.0, stale: bool = False) -> T: ...
@overload
def proxy(cls: type[A], group: Awaited, *, timeout: float = 5.0, stale: bool = False) -> A: ...
@overload
def proxy(cls: type, group: Awaited, *, timeout: float = 5.0, stale: bool = False) -> Any: ...
def proxy(cls: type, group: object, *, timeout: float = 5.0, stale: bool = False) -> Any:
    """Return an object with the commands and queries of a class, which calls them in a group.

    The calls are awaited if those of the group are. They raise what `propose` and `read` do, the
    method's exceptions, InvalidArgument and Unsupported. Queries are linearizable, or with
    `stale` answered by the local replica. See `Async` for the types of awaited calls.
    """
    return _Proxy(cls, Link(group, timeout, stale=stale))


class _Proxy:
    def __init__(self, cls: type, link: Link) -> None:
        calls = {name: _bound(method, link) for name, method in methods_of(cls).items()}
        vars(self).update(calls, __name__=cls.__name__)

    def __repr__(self) -> str:
        return f"<proxy of {vars(self)['__name__']}>"

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(
            f"`{name}` is not a command or query of {vars(self).get('__name__')}; a proxy has "
            "nothing else"
        )

    def __setattr__(self, name: str, _value: object) -> NoReturn:
        raise AttributeError(f"a proxy cannot set `{name}`: change the state with a command")


def _bound(method: Method[..., Any], link: Link) -> Any:
    call = functools.partial(link.call, method)
    if link.is_blocking:
        return lambda *args, **kwargs: finish(call(*args, **kwargs))
    return call
