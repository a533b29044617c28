"""Transactions over several groups in the simulated cluster, and a check of their history.

Each transaction appends a token of its own to some strings and reads others, as plain commands do.
Half of them are jobs of the coordinator: a script, or a MULTI or a pipeline of scripts and
commands. A string is the history of its writes, so it is known what each of them saw.

`check_history` looks for an order of all of them that explains this and agrees with real time,
after Elle: what must stand before what makes a graph, and a cycle in it means that there is no such
order.

Some clients watch keys first, and read them. What they read has to be there still when their
transaction is executed.

`python -m tests.daemon.transaction_simulation --seeds 1000 --from 1` runs many seeds.
"""

from __future__ import annotations

import multiprocessing
import os
import random
import sys
from collections.abc import Callable
from itertools import pairwise
from typing import Any

import click

from rafter_core.features import FEATURE_LEVEL
from rafter_kv.front_end import transaction as record
from rafter_kv.front_end.reply_slot import Replies
from rafter_kv.machine.steps import ABORTED, TOO_LATE, WATCH
from rafter_kv.results import Result, finish
from rafter_kv.slots import group_by_slot, slot_of
from rafter_kv.transactions.division import Division
from rafter_kv.transactions.static_commit import StaticCommit
from rafterd.kv_service import locked_keys
from tests.daemon.fakes import FakeConnection
from tests.daemon.routing_simulation import (
    REQUEST_TIMEOUT_STEPS,
    STEP_SECONDS,
    TOKEN_BYTES,
    Client,
    Cluster,
    Operation,
)
from tests.linear.cycles import shortest_cycle, strong_components
from tests.sim.scripts import cancel_fibers

SHARDS = {1: 2, 2: 1, 3: 2, 4: 1}
MEMBERS: dict[int, tuple[int, ...]] = {1: (1, 2, 3), 2: (2, 3, 4), 3: (1, 3, 4)}
FAULT_STEPS = 250
RETRY_STEPS_MAX = 10 * REQUEST_TIMEOUT_STEPS
STEP_WAITS_MILLISECONDS = int(1000 * REQUEST_TIMEOUT_STEPS * STEP_SECONDS / 2)
"""What a step waits for keys: half as long as routers wait for an answer."""
TABLE = group_by_slot(len(MEMBERS))
Place = tuple[int, bytes]
"""A group and a key."""
SCRIPT = b"""
local seen = {}
for at = 1, #ARGV, 2 do
    seen[#seen + 1] = redis.call('GET', ARGV[at]) or ''
    if ARGV[at + 1] ~= '' then redis.call('SET', ARGV[at], seen[#seen] .. ARGV[at + 1]) end
end
return seen
"""
"""Takes pairs of a key and a token, which is empty for a read. A stale read loses tokens."""


class Transaction:
    """One transaction: what it does, and what became of it."""

    def __init__(
        self, cluster: Cluster, client: Client, places: list[Place], watched: list[Place]
    ) -> None:
        generator = cluster.generator
        cluster.moment += 1
        self.submitted = cluster.moment
        self.replied = 0
        self.outcome: Result = None
        self.appends: dict[Place, bytes] = {}
        self.reads: dict[Place, Any] = {}
        self._cluster = cluster
        self.client = client
        self.watches = bool(watched)
        self._places = places
        for place in places:
            if generator.random() < 0.6:
                self.appends[place] = b"%06d," % self.submitted
        self.is_job = generator.random() < 0.5
        commands = self._with_scripts(generator) if self.is_job else [*map(self._command, places)]
        self._commands = commands
        self._results = _Results(FakeConnection(), len(commands))
        if watched:
            _Watched(client, watched, self._begin)
        else:
            self._begin({}, {})

    def _command(self, place: Place) -> list[bytes]:
        token = self.appends.get(place)
        return [b"APPEND", place[1], token] if token else [b"GET", place[1]]

    def _with_scripts(self, generator: random.Random) -> list[list[bytes]]:
        """Divide the keys among commands, and scripts that declare all, some or none of theirs."""
        commands, rest = [], self._places
        while rest:
            count = generator.randint(1, len(rest))
            places, rest = rest[:count], rest[count:]
            if count == 1 and generator.random() < 0.4:
                commands.append(self._command(places[0]))
                continue
            keys = [key for _, key in places if generator.random() < 0.7]
            pairs = [word for place in places for word in (place[1], self.appends.get(place, b""))]
            commands.append([b"EVAL", SCRIPT, b"%d" % len(keys), *keys, *pairs])
        return commands

    def _begin(self, tokens: dict[Place, bytes], values: dict[Place, bytes]) -> None:
        """Have it executed, if the watched keys have these tokens and values still."""
        self._watched = values
        generator, results, shard = self._cluster.generator, self._results, self.client.shard
        steps = [record.Step(0, command, results, at) for at, command in enumerate(self._commands)]
        transaction = record.Transaction(results.connection, steps, self._ended)
        transaction.watched = {(0, key): token for (_, key), token in tokens.items()}
        transaction.is_atomic = self.watches or not self.is_job or generator.random() < 0.5
        is_plain_write = bool(self.appends) and not (self.is_job or tokens)
        transaction.is_small = is_plain_write and generator.random() < 0.7
        if not is_plain_write or transaction.is_small:
            shard.coordinator.submit(transaction)
            return
        # The results of appends are not checked, so they may as well be known in advance.
        division = Division(shard.coordinator.environment.front_end, transaction)
        finish(division.dividing())
        for part in division.parts.values():
            part.is_foreseen = all(command[0] == b"APPEND" for command in part.commands)
        now_seconds = self._cluster.now_seconds

        def end(outcome: Result) -> None:
            if outcome == "+OK":
                division.succeed()
            else:
                self._ended(TOO_LATE if outcome == ABORTED else outcome)

        StaticCommit(shard.lanes, division.parts, end, now_seconds).begin(now_seconds() + 1)

    def _ended(self, outcome: Result) -> None:
        assert not self.replied, "a transaction ends once"
        self._cluster.moment += 1
        self.replied = self._cluster.moment
        replies = self._results.replies
        if self.is_job and outcome == "+OK" and len(replies) == 1 and isinstance(replies[0], str):
            outcome = replies[0]  # a single command carries its own error
        self.outcome = outcome
        assert not str(outcome).startswith(("-ERR", "-RAFTER", "?")), f"{self} failed"
        if outcome == "+OK":
            results = [r for each in replies for r in (each if isinstance(each, list) else [each])]
            for place, result in zip(self._places, results, strict=True):
                if isinstance(result, bytes) or (result is None and place not in self.appends):
                    self.reads[place] = result or b""
            for place, value in self._watched.items():
                assert self.reads.setdefault(place, value) == value, f"{self} watched {place}"

    def __repr__(self) -> str:
        appends, reads = list(self.appends), list(self.reads)
        return (
            f"<transaction [{self.submitted}, {self.replied}] appends {appends} reads {reads} "
            f"-> {self.outcome!r}>"
        )


class _Results(Replies):
    def complete(self) -> None:
        pass


class _Watched(Replies):
    """Tokens and values of the keys that a client watches, before its transaction."""

    def __init__(
        self,
        client: Client,
        places: list[Place],
        begin: Callable[[dict[Place, bytes], dict[Place, bytes]], None],
    ) -> None:
        super().__init__(FakeConnection(), 2 * len(places))
        self._places = places
        self._begin = begin
        for number, (group, key) in enumerate(places):
            client.shard.router.submit(group, [WATCH, key], False, self, 2 * number)
            client.shard.router.submit(group, [b"GET", key], False, self, 2 * number + 1)

    def complete(self) -> None:
        tokens: dict[Place, bytes] = {}
        values: dict[Place, bytes] = {}
        answers = zip(self._places, self.replies[::2], self.replies[1::2], strict=True)
        for place, of_watch, value in answers:
            if isinstance(of_watch, list) and (value is None or isinstance(value, bytes)):
                (token,) = of_watch
                assert isinstance(token, bytes)
                tokens[place], values[place] = token, value or b""
        self._begin(tokens, values)


class TransactionCluster(Cluster):
    """A cluster whose clients also begin transactions."""

    keys = tuple(b"%d" % number for number in range(18))

    def __init__(self, seed: int, shards: dict[int, int], members: dict[int, tuple[int, ...]]):
        super().__init__(seed, shards, members)
        self.transactions: list[Transaction] = []

    def transact(self) -> None:
        """Begin a transaction, seldom one of a single group."""
        generator = self.generator
        count = generator.choice((1, 1, 2, 2, 2, 3, 3, 3))
        groups = generator.sample(sorted(self.members), count)
        own = {
            group: [key for key in self.keys if TABLE[slot_of(key)] == group] for group in groups
        }
        places = [(group, generator.choice(own[group])) for group in groups]
        if generator.random() < 0.3:
            first = places[0][1]
            places.append((groups[0], generator.choice([k for k in own[groups[0]] if k != first])))
        watched: list[Place] = []
        if generator.random() < 0.3:
            keys = generator.sample(self.keys, generator.randint(1, 2))
            watched = [(TABLE[slot_of(key)], key) for key in keys]
        client = generator.choice(self.clients)
        self.transactions.append(Transaction(self, client, places, watched))

    def unanswered(self) -> list[Transaction]:
        """Return the transactions whose clients are still connected and waiting."""
        return [t for t in self.transactions if not t.replied and t.client in self.clients]

    def check_holds(self) -> None:
        """Check that no group knows of any transaction, and that all were answered."""
        assert not self.unanswered(), f"never answered: {self.unanswered()}"
        for process in self.shards.values():
            for group, machine in process.machines.items():
                assert not machine.holds, f"group {group} holds keys for ever"
                assert not machine.outcomes, f"group {group} never forgets an outcome"
                assert process.services[group].locked_keys.is_idle, f"group {group} keeps locks"
            assert not process.lanes.in_flight

    def check_transactions(self) -> None:
        """Check the history of all transactions and plain commands."""
        values = {
            (group, key): value
            for group in self.members
            for key, value in self.values(group).items()
        }
        check_history(self.transactions, self.operations, values)


class HealthyCluster(TransactionCluster):
    """Has the default timeout. The short one for faults is only about three commits long."""

    timeout_steps = 500
    lowest_level = FEATURE_LEVEL


def check_history(
    transactions: list[Transaction], operations: list[Operation], values: dict[Place, bytes]
) -> None:
    """Fail unless everything was atomic, and there is an order that explains it."""
    tokens = {
        place: [value[at : at + TOKEN_BYTES] for at in range(0, len(value), TOKEN_BYTES)]
        for place, value in values.items()
    }
    nodes: list[Any] = [*transactions, *operations]
    written: dict[tuple[Place, bytes], int] = {}
    reads: list[tuple[int, Place, bytes]] = []
    for number, node in enumerate(nodes):
        if isinstance(node, Operation):
            place = node.group, node.key
            if node.token:
                written[place, node.token] = number
            elif node.point is not None:
                reads.append((number, place, node.result or b""))
            continue
        for place, token in node.appends.items():
            written[place, token] = number
        reads += [(number, place, value) for place, value in node.reads.items()]
        there = {place: token in tokens[place] for place, token in node.appends.items()}
        assert len(set(there.values())) < 2, f"executed in part: {node}, {there}"
        if there and node.replied and not _is_unknown(node):
            is_done = all(there.values())
            assert is_done == (node.outcome == "+OK"), f"{node} was executed: {is_done}"
    edges: dict[int, dict[int, str]] = {number: {} for number in range(len(nodes))}
    for place, order in tokens.items():
        assert len(set(order)) == len(order), f"executed twice at {place}"
        for earlier, later in pairwise(order):
            edges[written[place, earlier]][written[place, later]] = f"appended next to {place}"
    for number, place, value in reads:
        order = tokens[place]
        count = len(value) // TOKEN_BYTES
        assert values[place].startswith(value), f"{nodes[number]} read what never was at {place}"
        if count and written[place, order[count - 1]] != number:
            edges[written[place, order[count - 1]]][number] = f"read at {place}"
        if count < len(order) and written[place, order[count]] != number:
            edges[number][written[place, order[count]]] = f"not yet there at {place}"
    _add_real_time(nodes, edges)
    _add_connection_order(nodes, edges)
    for component in strong_components(edges):
        if len(component) > 1:
            steps = [
                f"  {nodes[first] if first < len(nodes) else 'then'} ({edges[first][second]})"
                for first, second in shortest_cycle(edges, component)
            ]
            raise AssertionError("\n".join(["no order explains this:", *steps]))


def _is_unknown(node: Any) -> bool:
    """Whether it may be executed later than it was answered, or not at all."""
    answer = node.result if isinstance(node, Operation) else node.outcome
    return str(answer).startswith("-TIMEOUT")


def _add_connection_order(nodes: list[Any], edges: dict[int, dict[int, str]]) -> None:
    """Add that the answered commands of a connection took effect in order within each group."""
    last: dict[tuple[int, int], int] = {}
    for number, node in enumerate(nodes):
        if isinstance(node, Operation) and node.point is not None:
            place = node.connection, node.group
            if place in last:
                edges[last[place]][number] = "sent next"
            last[place] = number


def _add_real_time(nodes: list[Any], edges: dict[int, dict[int, str]]) -> None:
    """Add that what was answered for certain came before all that was submitted later."""
    moments = [(node.submitted, number, False) for number, node in enumerate(nodes)]
    moments += [
        (node.replied, number, True)
        for number, node in enumerate(nodes)
        if node.replied and not _is_unknown(node)
    ]
    now = len(nodes)
    edges[now] = {}
    for _, number, is_reply in sorted(moments):
        if is_reply:
            edges[now + 1] = {}
            edges[now][now + 1] = "later"
            now += 1
            # What was submitted before this moment is not behind it.
            edges[number][now] = "answered"
        else:
            edges[now][number] = "submitted later"


def run(seed: int, *, has_faults: bool = True) -> TransactionCluster:
    """Run one seed: a quiet start, trouble, and an end in peace. Check what must hold then."""
    cluster = (TransactionCluster if has_faults else HealthyCluster)(seed, SHARDS, MEMBERS)
    generator = cluster.generator
    for _ in range(40):
        cluster.step()
    load = generator.choice((0.1, 0.3, 0.6))
    trouble = generator.choice((0.01, 0.03, 0.06)) if has_faults else 0.0
    for _ in range(FAULT_STEPS):
        cluster.restart_due()
        if generator.random() < trouble:
            cluster.trouble()
        if cluster.clients and generator.random() < load:
            cluster.transact()
        if cluster.clients and generator.random() < load:
            cluster.submit_something()
        cluster.step()
    cluster.heal()
    for _ in range(RETRY_STEPS_MAX):
        if not cluster.unanswered():
            break
        cluster.step()
    for _ in range(14 * REQUEST_TIMEOUT_STEPS):
        cluster.step()
    cluster.check_idle()
    cluster.check_holds()
    cluster.check_replicas()
    cluster.check_transactions()
    return cluster


def violation_of(seed: int) -> tuple[int, str]:
    """Run a seed; return it with what went wrong, or with nothing."""
    try:
        run(seed)
    except Exception as error:  # noqa: BLE001 - whatever it is, it is a finding
        return seed, f"{type(error).__name__}: {error}"
    finally:
        cancel_fibers()
    return seed, ""


@click.command()
@click.option("--seeds", default=1000, show_default=True, help="How many seeds to run.")
@click.option("--from", "first", default=1, show_default=True, help="The first of them.")
@click.option("--processes", default=os.cpu_count() or 1, help="How many run side by side.")
def main(seeds: int, first: int, processes: int) -> None:
    """Simulate transactions over several groups under faults; end with 1 if anything went wrong."""
    locked_keys.WAIT_MILLISECONDS_MAX = STEP_WAITS_MILLISECONDS
    violations = 0
    with multiprocessing.get_context("fork").Pool(processes) as pool:
        for seed, violation in pool.imap(violation_of, range(first, first + seeds)):
            if violation:
                violations += 1
                click.echo(f"seed {seed}: {violation}")
    click.echo(f"{seeds} seeds with transactions, {violations} violations")
    sys.exit(1 if violations else 0)


if __name__ == "__main__":
    main()
