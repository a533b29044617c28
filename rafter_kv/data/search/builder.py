"""Builds the indexes of a replica, and catches up with its writes, in the background."""

from __future__ import annotations

from typing import Final, NamedTuple, Protocol

from rafter_core.slices import STEPS_PER_SLICE, Slices, Work
from rafter_kv.data.search.index_set import IndexSet, followers_of, index_set_of
from rafter_kv.data.search.libraries import LIBRARIES
from rafter_kv.data.search.resources import IndexEnvironment
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.kinds.indexes import INDEXES


class Machine(Protocol):
    """The state machine of the replica."""

    @property
    def databases(self) -> Databases: ...

    @property
    def is_mid_entry(self) -> bool: ...


class Figures(NamedTuple):
    """The indexes of one replica. They have yet to read about `backlog` keys."""

    documents: int
    used_bytes: int
    backlog: int
    percent: int
    """1 to 99 while any is being built; otherwise 0."""
    built: int = 0
    """The indexes that can be searched, at least by the fields that they had before FT.ALTER."""
    failed: int = 0
    """Those that were given up for now."""


NO_FIGURES: Final = Figures(0, 0, 0, 0)
_FOLLOWER_COST: Final = 8


class Builder:
    """Runs at most one job at a time."""

    def __init__(self) -> None:
        self.figures = NO_FIGURES
        """As of the last `rest`."""
        self.host = IndexEnvironment()
        self._is_running = False

    def rest(self, machine: Machine, slices: Slices | None) -> bool:
        """Start a job if there is work; return whether this has to be called again soon."""
        indexed = []
        for keyspace in machine.databases.used():
            if INDEXES.of(keyspace):
                indexed.append(keyspace)
            elif keyspace.indexes is not None:
                keyspace.lazy_free(keyspace.drop_indexes())
        if not (indexed and LIBRARIES.is_loaded):
            self.figures = NO_FIGURES
            if LIBRARIES.failure:
                failed = sum([len(INDEXES.of(keyspace)) for keyspace in indexed])
                self.figures = NO_FIGURES._replace(failed=failed)
            elif indexed:
                self.figures = NO_FIGURES._replace(percent=1)
                LIBRARIES.start()
            return bool(indexed) and not LIBRARIES.failure
        sets = [index_set_of(keyspace, self.host) for keyspace in indexed]
        pairs = []
        for indexes, keyspace in zip(sets, indexed, strict=True):
            indexes.review(keyspace)
            key_count = keyspace.key_count
            pairs += [(each, key_count) for each in followers_of(keyspace)]
        left = [each.unscanned(keys) for each, keys in pairs if not (each.is_built or each.failure)]
        share = sum(left) / max(1, sum([keys for _, keys in pairs]))
        built = sum([each.is_built for each, _ in pairs])
        self.figures = Figures(
            documents=sum([len(each.index.live) for each, _ in pairs]),
            used_bytes=sum([indexes.used_bytes() for indexes in sets]),
            backlog=sum(left) + sum([len(each.stale) for each, _ in pairs]),
            percent=max(1, min(99, round(100 * (1 - share)))) if left else 0,
            built=built + sum([indexes.stand_in_count for indexes in sets]),
            failed=len(pairs) - built - len(left),
        )
        is_behind = any(each.is_behind for indexes in sets for each in indexes.followers.values())
        if is_behind and slices is not None and not self._is_running:
            self._is_running = True
            slices.begin_soon(self._working(machine))
        return is_behind or self.figures.failed > 0 or any(each.portions for each in sets)

    def give_up_signs(self, machine: Machine) -> bool:
        """Free the sign bits of all indexes; return whether there were any."""
        freed = 0
        for keyspace in machine.databases.used():
            if isinstance(indexes := keyspace.indexes, IndexSet):
                freed += sum([each.give_up_signs() for each in indexes.followers.values()])
        return freed > 0

    def _working(self, machine: Machine) -> Work:
        """Catch up between entries. A snapshot or a flush releases the followers, which stop."""
        cost = 0
        for keyspace in machine.databases.used():
            is_indexed = keyspace.indexes is not None
            for follower in index_set_of(keyspace).followers.values() if is_indexed else ():
                if not follower.is_behind:
                    continue
                work = follower.maintaining(keyspace)
                cost += _FOLLOWER_COST
                while True:
                    if machine.is_mid_entry or cost >= STEPS_PER_SLICE:
                        yield cost or STEPS_PER_SLICE // 8
                        cost = 0
                    elif (spent := next(work, None)) is None:
                        break
                    else:
                        cost += spent
        self._is_running = False
