"""Calls from Lua to Python that bypass lupa, for small and plain values.

The build replaces this module by direct_calls.c. Without a compiler it attaches nothing, and every
call goes through lupa, as large and unusual values always do. Both ways give equal results.

    Lua                                   Python
    nil, boolean, string            <->   None, bool, bytes
    number within 2**53             <->   int if it is whole, otherwise float
    table with the keys 1 to n       ->   list
    {...}                           <-    tuple
    {}, then assigned in order      <-    list, or dict with keys of bytes

How a table was built decides the order of `pairs`, and `#` if it has holes. Tables nest at most
eight deep. The arguments of a call have at most 64 KiB, and each counts for 64 bytes more.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any


def attach(
    _library: str,
    _address: int,
    _heap_kb_max: int,
    _functions: dict[str, Callable[[list[Any]], object]],
    /,
) -> object:
    """Add Python functions to the global table `direct` of the `lua_State` at an address.

    Each takes the list of its arguments. In Lua it returns its result, or nil and a flag:

    - false: it was not called. An argument is not plain, the heap has reached its limit, or the
      caller is a coroutine.
    - true: it has raised, or its result is not plain, or Lua had no memory for that.

    A stack overflow is raised in Lua as usual.

    Returns an object that must be kept while Lua runs; None if the library, which is lupa's file,
    does not export the functions of Lua.
    """
    return None
