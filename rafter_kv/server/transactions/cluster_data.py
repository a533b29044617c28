"""All groups, as a script sees them that runs at the coordinator."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from enum import Enum, auto

from rafter_kv.data.command_spec import CommandSpec, Routing
from rafter_kv.data.commands.combining import combined
from rafter_kv.data.commands.scripts import SOURCE
from rafter_kv.data.lua_runtime.functions import Functions
from rafter_kv.data.lua_runtime.runtime import Program, known_script, load_script
from rafter_kv.data.script_requests import EVICTABLE, RUN
from rafter_kv.data.state.scripts import ScriptStore
from rafter_kv.data.state.seeded_random import SeededRandom
from rafter_kv.results import CommandError, Result
from rafter_kv.server.script_effects.overlay import size_of
from rafter_kv.server.script_effects.script_run import WRITTEN_BYTES_ASSURED, ScriptData, stopped
from rafter_kv.server.script_effects.searches import LockedGroups
from rafter_kv.server.transactions.cross_group import Dispatcher, Take, drop
from rafter_kv.server.transactions.participants import Participants
from rafter_kv.server.transactions.small_values import SmallValues


class Prediction(Enum):
    """Which results a script gets before the leaders have confirmed them: see `SmallValues`."""

    NONE = auto()
    COPIES = auto()
    NEW_KEYS = auto()


class UnknownScript(Exception):
    """The coordinator group lacks a script. Look for it in the others, and start again."""

    def __init__(self, name: bytes) -> None:
        super().__init__(name)
        self.name = name


class ClusterData(ScriptData):
    """The data of one attempt. `found` has the sources that were looked for in all groups."""

    def __init__(
        self,
        participants: Participants,
        found: Mapping[bytes, bytes | None],
        seed: int,
        prediction: Prediction,
    ) -> None:
        self.participants = participants
        self._tick = participants.fiber.tick
        self._random = SeededRandom(seed)
        self.dispatcher = Dispatcher(participants, prediction is not Prediction.NONE)
        self._found: Mapping[bytes, bytes | None] | None = found
        self._cached: dict[bytes, Program] = {}
        self._forwarded: set[tuple[int, bytes]] = set()
        self._functions: Functions | None = None
        self.messages: list[list[bytes]] | None = None
        """Collects the running script's messages. If None, they are among its effects."""
        self._has_published = self._has_forwarded = False
        self._message_bytes = 0
        self._prediction = prediction
        self._values: SmallValues | None = None
        is_eager = prediction is Prediction.NONE
        self._send = self.dispatcher.queue if is_eager else self.dispatcher.defer

    def submit(self, database: int, spec: CommandSpec, command: list[bytes], take: Take) -> None:
        """Do as `Dispatcher.submit` for a command outside scripts."""
        if self._values is not None:
            self._values.forget(command)
        self.dispatcher.submit(database, spec, command, take)

    def manage(self, spec: CommandSpec, command: list[bytes]) -> Result:
        """Execute a subcommand of SCRIPT or FUNCTION."""
        if spec.routing is not Routing.ALL_GROUPS:
            return self._ask_coordinator(command)
        self._cached, self._functions = {}, None
        if spec.name == b"SCRIPT|FLUSH":
            self._found = None
        groups = self.participants.table.groups
        results = self.dispatcher.ask(0, [(group, [RUN, b"", *command]) for group in groups])
        return combined(spec, command, results)

    def forward(self, group: int, database: int, run: list[bytes], take: Take) -> None:
        """Have the leader of a group evaluate a RUN in its workspace."""
        self._has_forwarded = True
        if self._values is not None:
            self._values.forget(None)
        if run[2] in (b"EVAL", b"EVAL_RO"):
            with suppress(CommandError):  # the leader reports it
                self.keep_script(load_script(run[3], self._tick))
        elif run[2].startswith(b"EVALSHA"):
            name = run[3].lower()
            if (group, name) not in self._forwarded:  # with its source, which the group may lack
                self._forwarded.add((group, name))
                program = self.find_script(name) if name else None
                if program is not None:
                    run[2:4] = run[2].replace(b"SHA", b""), program.source
        self.dispatcher.queue(group, database, run, take)

    def take_published(self) -> bool:
        """Return whether a message may have joined the effects since the last call."""
        participants = self.participants
        found = self._has_published or (self._has_forwarded and participants.may_have_published)
        self._has_published = self._has_forwarded = participants.may_have_published = False
        return found

    def _ask_coordinator(self, command: list[bytes]) -> Result:
        result: Result = self.dispatcher.ask(
            0, [(self.participants.coordinator, [RUN, b"", *command])]
        )[0]
        return result

    def call(self, database: int, spec: CommandSpec, command: list[bytes]) -> Result:
        if self._prediction is Prediction.NONE:
            return self.dispatcher.execute(database, spec, command)
        if self._values is None:
            guesses = self._prediction is Prediction.NEW_KEYS
            self._values = SmallValues(
                self.participants, self.dispatcher, database, guesses, self.seed()
            )
        return self._values.execute(database, spec, command)

    def locked_groups(self, database: int) -> LockedGroups:
        participants, groups = self.participants, self.participants.table.groups
        participants.may_relocate = False  # the round trips of a search go to all groups alike

        def ask(requests: list[list[bytes]]) -> list[Result]:
            asked = [(groups[at], each) for at, each in enumerate(requests) if each]
            results = self.dispatcher.ask(database, asked)
            return [results.pop(0) if each else None for each in requests]

        return LockedGroups(len(groups), ask, participants.lane.is_shared)

    def publish(self, command: list[bytes]) -> None:
        if self.messages is None:
            self._has_published = True
            self._send(self.participants.coordinator, 0, command, drop)
            return
        self._message_bytes += size_of(command)
        if self._message_bytes > WRITTEN_BYTES_ASSURED:
            raise stopped(
                f"its transaction publishes more than {WRITTEN_BYTES_ASSURED >> 20} MiB; "
                "split the work"
            )
        self.messages.append(command)

    def find_script(self, name: bytes) -> Program | None:
        if name in self._cached:
            return self._cached[name]
        program = known_script(name)
        if program is None:
            source = self._ask_coordinator([SOURCE, name])
            program = load_script(source, self._tick) if isinstance(source, bytes) else None
        elif self._ask_coordinator([b"SCRIPT|EXISTS", b"EXISTS", name]) != [1]:
            program = None
        if program is not None:
            self._cached[name] = program
        elif self._found is not None:
            if name not in self._found:
                raise UnknownScript(name)
            source = self._found[name]
            program = None if source is None else load_script(source, self._tick)
        return program

    def keep_script(self, program: Program) -> None:
        if program.name not in self._cached:
            self._cached[program.name] = program
            load = [RUN, b"", b"SCRIPT|LOAD", EVICTABLE, program.source]
            self._send(self.participants.coordinator, 0, load, drop)

    def find_function(self, name: bytes) -> Program | None:
        if self._functions is None:
            libraries = self._ask_coordinator([SOURCE, b""])
            if not isinstance(libraries, bytes):
                raise CommandError(str(libraries))
            self._functions = Functions(ScriptStore())
            self._functions.add(libraries)
        return self._functions.program(name)

    def is_full(self, keys: Sequence[bytes]) -> bool:
        groups = {self.dispatcher.group_of(key) for key in keys} or {self.participants.coordinator}
        return any(self.participants.is_full(group) for group in sorted(groups))

    def wall_ms(self) -> int:
        return self.participants.now_ms

    def seed(self) -> int:
        return self._random.below(1 << 32)
