"""Nothing but the log decides the replicated state, for every command of the table.

A leader applies random entries, with snapshots, digests, reads, scripts and overlays interleaved at
every yield. It must agree with a follower that only applies the log, and with every snapshot plus
the log behind it. AGREEMENT_SEEDS in the environment sets the number of seeds.
"""

from __future__ import annotations

import itertools
import os
import random
from collections.abc import Iterator, Sequence

import pytest

from rafter_core.sessions.batch import Batch
from rafter_core.slices import finish
from rafter_core.state_machine import Update
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import HELD, TOGETHER, keys_of
from rafter_kv.data.script_requests import CLOSE, CROSS_GROUP, RUN
from rafter_kv.data.state.databases import with_database
from rafter_kv.data.state.digest import StateDigest
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.results import is_error
from tests.daemon.interleaved_bench import InterleavedBench
from tests.daemon.script_bench import NOW_MS, ScriptBench, script
from tests.kv.command_templates import (
    DATABASES,
    FEEDS,
    GENERIC,
    RELOCATING,
    TEMPLATES,
    Command,
    expand,
    filling,
)
from tests.support.scale import scaled

SEEDS = int(os.environ.get("AGREEMENT_SEEDS", scaled(1, 5)))
SLOW = {("hyperloglog", 140), ("hyperloglog", 2600), ("geo", 2600), ("stream", 2600)}
KEYS = [b"a", b"b", b"c", b"d"]
ANY_COMMAND = "return redis.pcall(unpack(ARGV))"


def routed(command: Command) -> Command:
    """Return a command as a router sends it."""
    return [RUN, b"", *command] if DATA_COMMANDS[command[0]].group == "scripting" else command


def digest_of(machine: KeyValueMachine) -> StateDigest:
    return StateDigest(machine.databases, machine.timestamp_ms, 0, BUCKET_COUNT)


class Trial:
    """Rounds of concurrent requests on values of one type and size."""

    def __init__(self, kind: str, size: int, seed: int) -> None:
        self.kind, self.size = kind, size
        self.draw = draw = random.Random(f"{kind} {size} {seed}")
        self.leader = InterleavedBench()
        self.leader.on_yield = self._disturb
        self.leader.machine.feature_level = lambda: draw.choice((7, 8, 8))
        self.follower = KeyValueMachine()
        self.restored = KeyValueMachine()
        self.applied = self.database = 0
        self._numbers = itertools.count(10)
        own = TEMPLATES[kind]
        drawing = ";".join(each for each in own.split(";") if "RAND" in each or "SPOP" in each)
        kinds = own, drawing or own, f"{GENERIC};{FEEDS}", RELOCATING
        self._decks = [self._deck(each) for each in kinds]
        self._snapshot: Iterator[bytes] = iter(())
        self._chunks: list[bytes] = []
        self._snapshot_pace = 0.0

    def _deck(self, templates: str) -> Iterator[str]:
        cards = templates.split(";")
        while True:
            yield from self.draw.sample(cards, len(cards))

    def _expand(self, template: str, keys: Sequence[bytes]) -> Command:
        keys = self.draw.sample(keys, len(keys))
        return expand(template, self.draw, keys, self.size, self.leader.service.now_ms())

    def _commands(self, count: int, keys: Sequence[bytes]) -> list[Command]:
        decks = self.draw.choices(self._decks, (10, 4, 3, 1), k=count)
        return [self._expand(next(deck), keys) for deck in decks]

    def _routed(self, commands: list[Command], in_scripts: float = 0.0) -> list[Command]:
        """Choose databases, and have scripts run a share of the commands."""
        sent = []
        for command in commands:
            words = routed(command)
            if self.draw.random() < in_scripts:
                name = b"EVAL" if DATA_COMMANDS[command[0]].is_write else b"EVAL_RO"
                words = [*script(ANY_COMMAND, name), command[0].partition(b"|")[0], *command[1:]]
            is_stray = self.draw.random() < 0.1
            database = self.draw.randrange(DATABASES) if is_stray else self.database
            sent.append(with_database(database, words))
        return sent

    def _write(self, commands: list[Command]) -> None:
        self.leader.send("write", *commands, origin=(next(self._numbers), 0))

    def _disturb(self) -> None:
        """Do what may happen at any yield, even within an entry."""
        draw, machine = self.draw, self.leader.machine
        self.leader.now_seconds += 0.0001
        if draw.random() < self._snapshot_pace:
            self._chunks += itertools.islice(self._snapshot, 1)
        if draw.random() < 0.1:
            machine.rest(draw.choice((0, 1 << 20)))
        if draw.random() < 0.1:
            copy = with_database(self.database, [b"COPY", *draw.sample(KEYS, 2)])
            finish(machine.admit(Batch(1, 1, 1, 1, [copy, copy]), []))

    def _refill(self) -> None:
        """Move on to a database, perhaps a new one, and refill the keys that have shrunk."""
        source, self.database = self.database, self.draw.randrange(2 * DATABASES)
        machine, target = self.leader.machine, b"%d" % self.database
        commands = []
        for key in KEYS:
            if source != self.database:
                commands.append(with_database(self.database, [b"DEL", key]))
            templates = []
            if machine.kind_of_key(source, key)[1] < self.size // 2:
                templates = ["DEL k", *filling(self.kind, self.size)]
            words = [routed(self._expand(template, [key])) for template in templates]
            commands += [with_database(source, each) for each in (*words, [b"MOVE", key, target])]
        slices, machine.slices = machine.slices, None
        self._write(commands)
        self.leader.settle()
        machine.slices = slices

    def _submit(self, keys: Sequence[bytes]) -> None:
        """Submit a transaction, a pipeline and a batch of reads."""
        leader, in_scripts = self.leader, self.draw.choice((0, 0, 0.3))
        self._write([[TOGETHER], *self._routed(self._commands(10, keys), in_scripts)])
        commands = self._commands(8, keys)
        writes = [at for at, each in enumerate(commands) if DATA_COMMANDS[each[0]].is_write]
        origin = next(self._numbers), 0
        leader.put("pipeline", self._routed(commands, in_scripts), writes, origin, len(writes[:1]))
        reads = [each for each in self._commands(8, keys) if not DATA_COMMANDS[each[0]].is_write]
        if reads:
            leader.send("read", *self._routed(reads, in_scripts), sequence=0)

    def _run_requests(self) -> None:
        """Run a cross-group transaction on two keys, and other requests during and after it."""
        leader, number = self.leader, next(self._numbers)
        keys = self.draw.sample(KEYS, len(KEYS))
        leader.open(number, *keys[:2])
        called = [each for each in self._commands(12, keys[:2]) if keys_of([routed(each)])]
        leader.begin_paused_call(number, keys[0], *self._routed(called, 0.1))
        self._submit(keys[2:])
        leader.run()
        header = next(r.results[0] for name, r in leader.answers if name == "call" and r.results)
        assert isinstance(header, list) or header in (CROSS_GROUP, HELD), header
        if isinstance(header, list) and self.draw.random() < 0.5:
            leader.tokens[number] = b"%d" % header[0]
            leader.prepare(f"RAFTER.DECIDE {number}")
        else:
            leader.direct("close", [CLOSE, b"%d" % number, leader.tokens[number]])
        self._submit(keys)
        leader.settle()
        assert leader.service.locked_keys.is_idle

    def _catch_up(self, *machines: KeyValueMachine) -> None:
        end = self.leader.node.applied
        for entry in self.leader.storage.entries(self.applied + 1, end + 1, 1 << 40):
            for machine in machines:
                machine.update([Update(entry.index, entry.payload, None)])
        self.applied = end

    def run_round(self) -> None:
        """Freeze the leader's state, run requests meanwhile, and compare all replicas."""
        machine, draw = self.leader.machine, self.draw
        self.leader.now_seconds += draw.choice((0, 0.2))
        self._refill()
        self._catch_up(self.follower, self.restored)
        has_snapshot = draw.random() < 0.8
        digest = digest_of(machine) if draw.random() < 0.25 else None
        if has_snapshot:
            self._snapshot, self._chunks = machine.save_snapshot(machine.prepare_snapshot()), []
            self._snapshot_pace = draw.choice((0, 0.01, 0.1))
        self._run_requests()
        if has_snapshot:
            self.restored.recover_from_snapshot([*self._chunks, *self._snapshot])
            assert self.restored.hash() == self.follower.hash(), "the snapshot is of another state"
        if digest is not None:
            expected = digest_of(self.restored)
            assert finish(digest.compute()) == finish(expected.compute()), "the digests differ"
            digest.close()
            expected.close()
        self._catch_up(self.follower, self.restored)
        state = self.follower.hash()
        assert machine.hash() == state, "the leader differs from its follower"
        assert self.restored.hash() == state, "snapshot plus log differs from the log alone"


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(SEEDS))
@pytest.mark.parametrize(
    ("kind", "size", "rounds"),
    [
        pytest.param(kind, size, rounds, marks=[pytest.mark.long] * ((kind, size) in SLOW))
        for kind in TEMPLATES
        for size, rounds in ((8, 8), (140, 3), (2600, 3))
    ],
)
def test_leader_follower_and_snapshot_agree(kind: str, size: int, rounds: int, seed: int) -> None:
    trial = Trial(kind, size, seed)
    for _ in range(rounds):
        trial.run_round()


def test_every_data_command_has_a_valid_template() -> None:
    draw, names = random.Random(1), set()
    for kind, templates in [*TEMPLATES.items(), ("set", f"{GENERIC};{RELOCATING};{FEEDS}")]:
        bench = ScriptBench()
        for template in templates.split(";"):
            lines = ["FLUSHALL", *filling(kind, 4), template]
            commands = [expand(line, draw, KEYS, 4, NOW_MS) for line in lines]
            name = commands[-1][0]
            assert DATA_COMMANDS[name].accepts(len(commands[-1])), template
            bench.send("all", [TOGETHER], *[with_database(9, routed(each)) for each in commands])
            result = bench.settle()["all"]
            is_refused = name in (b"OBJECT|FREQ", b"OBJECT|IDLETIME")
            assert is_error(result) == is_refused, (template, result)
            names.add(name)
    # These are never logged, nor evaluated by two replicas: see tests/sim/searchers.py.
    names |= {name for name, s in DATA_COMMANDS.items() if s.group == "search" and not s.is_write}
    assert names == set(DATA_COMMANDS), "add templates to tests/kv/command_templates.py"


@pytest.mark.slow
@pytest.mark.parametrize("kind", sorted(TEMPLATES.keys() - {"string", "hyperloglog", "script"}))
def test_packing_a_value_in_the_middle_of_a_command_changes_no_result(kind):
    """Creating or unpacking one key can pack another, which the command may have just emptied."""

    def run(live_bytes_max):
        draw, bench = random.Random(1), ScriptBench()
        bench.machine.databases.first.live_bytes_max = live_bytes_max
        templates = f"{TEMPLATES[kind]};{GENERIC}".split(";")
        for template, size, count in itertools.product(templates, (1, 2), (1, 2)):
            lines = [(line, [key]) for key in KEYS[:count] for line in filling(kind, size)]
            lines = [("DEL a b", KEYS), *lines, (template, KEYS[:2])]
            commands = [routed(expand(line, draw, keys, size, NOW_MS)) for line, keys in lines]
            bench.send("all", [TOGETHER], *commands, [b"DUMP", b"a"], [b"DUMP", b"b"])
            bench.run()
            yield template, bench.answers.pop()[1].results

    assert [*run(0)] == [*run(1 << 30)]
