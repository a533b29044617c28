"""Finds reference cycles that the server has dropped. A shard frees them late, or never."""

import gc
from collections import Counter
from collections.abc import Iterator
from functools import partial
from types import FrameType, FunctionType, MethodType


def dropped_cycles() -> Counter[str]:
    """Count the unreachable cycles with objects of the server, by the names of their members.

    Cycles through simulated sockets, threads and files do not count: the real ones break theirs.
    Nor do those through the probes of the checks.
    """
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        gc.collect()
        garbage = {id(each): each for each in gc.garbage if not _is_simulated(each)}
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
    edges = {
        at: [id(target) for target in gc.get_referents(each) if id(target) in garbage]
        for at, each in garbage.items()
    }
    found: Counter[str] = Counter()
    for cycle in _cycles(edges):
        names = {_name(garbage[at]) for at in cycle}
        if any(name.startswith("rafter") for name in names):
            found[", ".join(sorted({name.partition(":")[2] for name in names}))] += 1
    return found


def _is_simulated(member: object) -> bool:
    is_probe = isinstance(member, partial) and _name(member.func).startswith("tests.sim.checks")
    return is_probe or _name(member).startswith("rafterd.testing")


def _name(member: object) -> str:
    if isinstance(member, FrameType):
        return f"{member.f_globals.get('__name__')}:{member.f_code.co_qualname}"
    named = member if isinstance(member, FunctionType | MethodType) else type(member)
    return f"{named.__module__}:{named.__qualname__}"


def _cycles(edges: dict[int, list[int]]) -> Iterator[list[int]]:
    """Yield the strongly connected components that have an edge, by Kosaraju's algorithm."""
    sources: dict[int, list[int]] = {at: [] for at in edges}
    for at, targets in edges.items():
        for target in targets:
            sources[target].append(at)
    unseen = dict(edges)
    for first in reversed([at for start in edges for at in _take_reachable(unseen, start)]):
        component = _take_reachable(sources, first)
        if len(component) > 1 or (component and first in edges[first]):
            yield component


def _take_reachable(edges: dict[int, list[int]], start: int) -> list[int]:
    """Remove the nodes that `start` reaches, and return them in postorder."""
    taken, path = [], [(start, iter(edges.pop(start)))] if start in edges else []
    while path:
        target = next((each for each in path[-1][1] if each in edges), None)
        if target is None:
            taken.append(path.pop()[0])
        else:
            path.append((target, iter(edges.pop(target))))
    return taken
