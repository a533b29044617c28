"""Keeps an old copy of a data directory out of the cluster; see `rafter_storage.runs`.

Shard 0 keeps the file, and tells the other nodes and shards all the marks that it knows. Every
shard refuses a hello that lacks the mark of its node. A node that is refused stops for good.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_storage.errors import DataDirectoryError
from rafter_storage.runs import Mark, Run, Runs, lacks, load_runs, pack_runs, store_runs
from rafter_transport.exchanger import Exchanger
from rafter_transport.handshake import NODE_ID_MAX, Hello, Refusal
from rafter_transport.registry import OLD_COPY, Registry
from rafterd.multiraft.admin import AdminMessage, Handlers
from rafterd.multiraft.counters import Counter
from rafterd.multiraft.host.interfaces import Surroundings

logger = logging.getLogger(f"rafter.{__name__}")

STEP_SECONDS: Final = 2.0
"""The least time between two steps of a run. Each costs a write of the file."""


class RunMark(AdminMessage, tag="mark"):
    """The latest `Run` of a node's data directory that the sender knows."""

    node: int
    incarnation: int
    number: int
    token: int
    steps: int


class RunExchange:
    """Use it on the shard's loop, after `attach`. It does nothing in a directory without runs."""

    def __init__(self, surroundings: Surroundings) -> None:
        """Read the file. Raises OSError, and DataDirectoryError for a known old copy."""
        self._surroundings = surroundings
        self._directory = Path(surroundings.config.node.data_dir)
        try:
            runs = load_runs(surroundings.environment.files, self._directory)
        except ValueError as error:  # the next start of the node replaces it
            logger.error(LogEvent("runs not readable", error=error))
            runs = None
        self._runs = runs = runs or Runs([])
        runs.check(self._directory)
        self.hello = hello = surroundings.hello._replace(runs=pack_runs(runs.own))
        self._keeps_file = hello.shard == 0 and bool(runs.own)
        # A step in the file may not be durable yet, if the shard was killed while it wrote.
        self._durable = runs.own[-1]._replace(steps=0) if runs.own else Run(0, 0)
        self._registry: Registry
        self._exchanger: Exchanger
        self._shards: set[tuple[int, int]] = set()
        self._storing: asyncio.Task[None] | None = None
        self._is_dirty = False
        self._logged_bytes = self._refusals = 0
        self._next_step_seconds = 0.0
        self.handlers: Handlers = {RunMark: self._on_mark}

    @property
    def is_old_copy(self) -> bool:
        """Whether a peer has refused this directory."""
        return self._runs.refused_by != 0

    def attach(self, registry: Registry, exchanger: Exchanger) -> None:
        """Begin to check the hellos of other nodes."""
        self._registry, self._exchanger = registry, exchanger
        registry.check_runs = self._check

    def _check(self, hello: Hello) -> Refusal | None:
        mark = self._runs.marks.get(hello.node_id)
        if mark is None or mark.incarnation != hello.incarnation or not lacks(hello.runs, mark.run):
            return None
        return Refusal(
            OLD_COPY,
            f"node {hello.node_id} runs on an old copy of its data directory, which lacks votes "
            "and acknowledged writes: move the directory away and replace the node",
        )

    def tick(self) -> None:
        """Stop the node if a peer has refused its directory."""
        refusals = self._exchanger.counters.handshakes_refused_total
        if refusals != self._refusals and self._keeps_file and not self.is_old_copy:
            self._refusals = refusals
            self._runs.refused_by = min(self._exchanger.nodes_calling_us_old(), default=0)
            if self.is_old_copy:
                self._store_soon()

    def housekeep(self) -> None:
        """Take a step if the log has grown, and store the marks. Call it once a second."""
        surroundings = self._surroundings
        if not self._keeps_file or surroundings.loop.time() < self._next_step_seconds:
            return
        logged_bytes = surroundings.shared.total(Counter.WAL_BYTES_TOTAL)
        if logged_bytes != self._logged_bytes and self._shards:
            self._logged_bytes, own = logged_bytes, self._runs.own
            own[-1], self._is_dirty = own[-1]._replace(steps=own[-1].steps + 1), True
        if self._is_dirty:
            self._next_step_seconds = surroundings.loop.time() + STEP_SECONDS
            self._store_soon()

    def link_changed(self, node: int, shard: int, is_up: bool) -> None:
        """Send all marks to a shard whose link has come up."""
        self._shards.discard((node, shard))
        if is_up and self._keeps_file:
            self._shards.add((node, shard))
            for owner, mark in [self._own_mark(), *self._runs.marks.items()]:
                self._send([(node, shard)], owner, mark)

    def _on_mark(self, sender: int, _shard: int, told: RunMark) -> None:
        node, mark = told.node, Mark(told.incarnation, Run(told.number, told.token, told.steps))
        if node == self.hello.node_id or not 1 <= node <= NODE_ID_MAX:
            return
        known = self._runs.marks.get(node)
        is_first_hand = sender in (node, self.hello.node_id)
        is_replaced = known is None or (is_first_hand and known.incarnation != mark.incarnation)
        if not (is_replaced or (known is not None and mark.is_after(known))):
            return
        self._runs.marks[node], self._is_dirty = mark, True
        if self._keeps_file:
            self._send([each for each in self._shards if each[0] == self.hello.node_id], node, mark)
            if known is None or known.run.token != mark.run.token:
                self._store_soon()

    def _own_mark(self) -> tuple[int, Mark]:
        return self.hello.node_id, Mark(self.hello.incarnation, self._durable)

    def _send(self, shards: Iterable[tuple[int, int]], owner: int, mark: Mark) -> None:
        for node, shard in sorted(shards):
            RunMark(owner, mark.incarnation, *mark.run).post(self._exchanger, node, shard)

    def _store_soon(self) -> None:
        self._is_dirty = True
        if self._storing is None or self._storing.done():
            self._storing = self._surroundings.loop.create_task(self._store())

    async def _store(self) -> None:
        surroundings, runs = self._surroundings, self._runs
        while self._is_dirty:
            self._is_dirty, run = False, runs.own[-1]
            arguments = surroundings.environment.files, self._directory, runs.encode()
            try:
                await surroundings.loop.run_in_executor(None, store_runs, *arguments)
            except OSError as error:
                self._is_dirty = True
                logger.debug(LogEvent("runs not stored", error=error))
                break
            if run != self._durable:
                self._durable = run
                self._send(self._shards, *self._own_mark())
                self._exchanger.flush()
        try:
            runs.check(self._directory)
        except DataDirectoryError as error:
            surroundings.on_fatal(error)

    async def close(self) -> None:
        """Store the last marks. Call it after the links are closed."""
        self._shards.clear()
        if self._keeps_file and self._is_dirty:
            self._store_soon()
        if self._storing is not None:
            await self._storing
