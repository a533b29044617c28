"""The state machine of a replicated class: it runs commands, timers and upgrades.

Each replica has an instance of the application's class, the *state*, and calls the same methods on
it in the order of the log. Application code can raise halfway, differ between nodes, or fail to be
deterministic. This module keeps the replicas equal despite the first two, and detects the third.

- A *command* is a method that changes the state, and a *query* one that does not. Requests name
  them by a *key*, which begins with the method's name and also covers its parameters.
- An *agreement* is an entry that says which version of the class is in force, and which commands
  are *enabled*: those that the programs of all members have. The leader proposes it
  (`plan_command`). The first creates the state, an *amendment* changes the commands or adds
  attributes, and an *upgrade* converts the state to the next version (`agreements.py`).
- The *journal* is a copy of the state and the calls since, by which a call is undone (`undo.py`).
  The *ready types*, such as rafter's own dict and lock, fail before any change and need none.
- The *outcome* of a call is whether it has raised. `Progress.outcomes` is a running hash of them,
  which replicas compare.
- The *alarm* is the log time at which the class's timer is due. The timer runs before the first
  command from then on, and an idle leader proposes `TICK` to have one.

Invariants:

- A call that raises leaves the state and the alarm as they were, unless its command keeps its
  changes for a declared exception. A timer that raises is undone too, and runs again after 1, 2, 4
  and up to 60 seconds.
- A replica whose program cannot do what the log says raises VersionError. That stops it alone.
- The log does not say whether an upgrade has succeeded. So the state is *unsettled* after one,
  until the leader's next agreement names its own version. A replica that has another one stops.
- Old entries are applied by the *rules* in their agreement, which may be those of an earlier
  release. Under the oldest, there is no journal and no hash of outcomes.

Example: the journal has a copy with `balance` 10. `deposit(5)` returns, and is added to the
journal. `withdraw(20)` subtracts first, and then raises because the balance is negative. `_undo`
loads the copy and runs `deposit(5)` again, so the balance is 15 on every replica, and the caller
gets the exception. If `deposit` raised in its second run, the replica would stop with
ResultChanged.

docs/internals/library.md lists the other mechanisms of replicated classes.
"""

from __future__ import annotations

import functools
import inspect
import math
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from time import perf_counter
from typing import Any, Final, NamedTuple

import msgspec
from xxhash import xxh3_64_intdigest

from rafter_core.slices import finish
from rafterd.library.api.machine import RELEASE, Capture, Observer, Result
from rafterd.objects.agreements import Agreement, Terms, VersionError
from rafterd.objects.classes import Version, version_of
from rafterd.objects.copies import Checkpoint, Steps
from rafterd.objects.corrections import Comparer
from rafterd.objects.errors import InvalidArgument
from rafterd.objects.fields import Field
from rafterd.objects.hashes import freeze
from rafterd.objects.log_time import CLOCK, Clock
from rafterd.objects.methods import Method
from rafterd.objects.offers import holds_upgrade, pack_offers, read_offers
from rafterd.objects.replies import (
    INVALID,
    NOT_A_CALL,
    RAISED,
    RETURNED,
    UNSENDABLE,
    UNSUPPORTED,
    Reply,
    failure,
    is_ordinary,
    raised,
)
from rafterd.objects.shapes import CODING_ERRORS, canonical, encode
from rafterd.objects.snapshots import FIRST_FORMAT, FORMAT, Header, Progress, Reader, StateCapture
from rafterd.objects.undo import Journal, ResultChanged

TICK: Final = encode(("tick", ()))
"""A command that only advances the time."""
RETRY_SECONDS_MAX: Final = 60.0

_AGREE: Final = "agree"
_DONE: Final = RETURNED, encode(None)


class _Request(NamedTuple):
    key: str
    arguments: msgspec.Raw
    zones: bytes = b""


_read_request: Final = msgspec.msgpack.Decoder(_Request).decode
_read_agreement: Final = msgspec.msgpack.Decoder(Agreement).decode


def replicated(cls: type) -> Callable[[], ObjectMachine]:
    """Return the `make` of a class, for `create_group`, `join_group`, `open_group` and `simulate`.

    Raises TypeError if the class cannot be replicated.
    """
    version_of(cls)
    return functools.partial(ObjectMachine, cls)


def _pause_seconds(failures: int) -> float:
    """Return the time until a timer or an upgrade that has failed so often is tried again."""
    return min(2.0 ** min(failures - 1, 16), RETRY_SECONDS_MAX)


def _combined(digest: int, work: Steps[int] | None) -> Steps[int]:
    return digest if work is None else digest ^ (yield from work)


def _outcome(reply: Reply) -> int:
    """Return a reply's status as replicas compare it: a result that cannot be sent has returned."""
    return RETURNED if reply[0] == UNSENDABLE else reply[0]


def _saved(state: object, version: Version | None) -> list[tuple[str, Field, Any]]:
    fields = version.fields if version else {}
    return [(name, field, field.save(getattr(state, name))) for name, field in fields.items()]


def _repeat(state: object, outcome: int, method: Method[..., Any], *call: Any) -> None:
    """Run a command again for an undo. Raises ResultChanged."""
    if _outcome(method.run(state, *call)) != outcome:
        raise ResultChanged(
            f"{method.name} ran again to undo a later call, and raised in only one of the two "
            "runs: make it deterministic, then restart or rebuild this replica"
        )


class ObjectMachine:
    """The `Machine` of a class. `state` is its instance, or None before the group has started."""

    def __init__(self, cls: type) -> None:
        self.state: Any = None
        self.observer = Observer()
        self.has_waiters = version_of(cls).is_ready_type
        self.holds_upgrade = False
        """The node sets it before it asks for the program."""
        self.restored_ms = 0
        """When the group was last recovered or imported, or 0. The node sets it too."""
        self._cls = cls
        self._terms = Terms(cls)
        self._clock = Clock()
        self._progress = Progress()
        self._journal: Journal | None = None
        """None under the rules of 0.4.0, and for the ready types, which fail before any change."""
        self._captured: Checkpoint | None = None

    # Commands ---------------------------------------------------------------------------------

    def set_log_time(self, seconds: float) -> None:
        """Advance the time. An imported state may be ahead of its new log."""
        self._clock.now = max(self._clock.now, seconds)

    def apply(self, commands: Sequence[bytes]) -> list[Reply]:
        return finish(self.apply_in_steps(commands))

    def apply_in_steps(self, commands: Sequence[bytes]) -> Steps[list[Reply]]:
        """Do as `apply`, and yield while the state is copied."""
        if self._captured is not None:
            yield from self._captured.finish()
            self._captured = None
        replies, clock, terms = [], self._clock, self._terms
        for request in commands:
            if clock.alarm <= clock.now and terms.active is not None:
                yield from self._run_timer(terms.active)
            try:
                key, arguments, zones = _read_request(request)
                agreement = _read_agreement(arguments) if key == _AGREE else None
                is_late = agreement is None or terms.is_late(agreement)
            except CODING_ERRORS:
                replies.append(NOT_A_CALL)
                continue
            if zones and terms.rules is None:
                replies.append(NOT_A_CALL)
            elif key in terms.enabled:
                method = self._use(key)
                if self._journal is None:
                    replies.append(self._call_without_journal(method, arguments, zones))
                else:
                    replies.append((yield from self._call(self._journal, method, arguments, zones)))
            elif request == RELEASE and terms.is_verified:
                terms.release()
                replies.append(_DONE)
            else:
                if agreement and not is_late:
                    yield from self._agree(agreement)
                replies.append(
                    _DONE if agreement or request == TICK else self._unsupported(key, terms.enabled)
                )
        if clock.signals:
            self.observer.signal(sorted(clock.signals))
            clock.signals = set()
        return replies

    def _run(self, function: Callable[..., Any], *arguments: object) -> Any:
        """Call application code, with the log's clock as its time."""
        token = CLOCK.set(self._clock)
        try:
            return function(*arguments)
        finally:
            CLOCK.reset(token)

    def _use(self, key: str) -> Method[..., Any]:
        """Return an enabled command, and record that it was called."""
        terms = self._terms
        if key not in terms.used:
            terms.use(key)
        assert terms.active is not None, "the command is enabled"
        method = terms.active.command(key)
        assert method is not None, "`use` has checked that"
        return method

    def _call(
        self, journal: Journal, method: Method[..., Any], arguments: msgspec.Raw, zones: bytes
    ) -> Steps[Reply]:
        """Run a command. Add it to the journal, or undo it if it has raised."""
        if not journal.is_ready:
            yield from journal.prepare()
        self._progress.calls += 1
        alarm, began = self._clock.alarm, perf_counter()
        call = arguments, zones, self._terms.is_verified
        try:
            reply: Reply = self._run(method.run, self.state, *call)
        except BaseException as error:
            if not self._is_result(method.name, error):
                raise
            reply = raised(error, ())
        else:
            if reply[0] == INVALID:  # the caller has checked them, so it may have run before
                self.observer.error(method.name, InvalidArgument(reply[1].decode()))
            if reply[0] != RAISED or method.keeps_changes:
                self._record(_outcome(reply))
                repeat, seconds = (_outcome(reply), method, *call), perf_counter() - began
                journal.add(self._clock.now, _repeat, repeat, seconds, len(arguments))
                return reply
        yield from self._undo(journal, alarm)
        return reply

    def _is_result(self, where: str, error: BaseException) -> bool:
        """Tell whether an undeclared exception is the outcome of its call, and report it if so."""
        is_result = self._terms.is_verified or is_ordinary(error)
        if not is_result or isinstance(error, KeyboardInterrupt):
            return False
        self.observer.error(where, error)
        return True

    def _record(self, outcome: int) -> None:
        """Add the outcome of a call whose changes stay to the running hash."""
        if self._terms.is_verified:
            progress = self._progress
            progress.outcomes = xxh3_64_intdigest(b"=%d" % outcome, progress.outcomes)

    def _call_without_journal(
        self, method: Method[..., Any], arguments: msgspec.Raw, zones: bytes
    ) -> Reply:
        state, alarm = self.state, self._clock.alarm
        saved = _saved(state, self._terms.active) if method.rolls_back else None
        token = CLOCK.set(self._clock)  # quicker than `_run`
        try:
            reply = method.run(state, arguments, zones, False)
        finally:
            CLOCK.reset(token)
        if saved is not None and reply[0] == RAISED:
            self._clock.alarm = alarm
            for name, field, value in saved:
                setattr(state, name, field.load(value))
        return reply

    def _undo(self, journal: Journal, alarm: float) -> Steps[None]:
        """Take back the last call, add its failure to the running hash, and set the alarm."""
        progress = self._progress
        progress.outcomes = xxh3_64_intdigest(b"%d" % progress.calls, progress.outcomes)
        self._clock.alarm = alarm
        yield from journal.undo()
        yield

    def _run_timer(self, active: Version) -> Steps[None]:
        clock, journal, progress = self._clock, self._journal, self._progress
        clock.alarm = math.inf
        if active.timer is None:
            return
        if journal is None:
            self._run(active.timer, self.state)
            return
        if not journal.is_ready:
            yield from journal.prepare()
        progress.calls += 1
        began = perf_counter()
        try:
            self._run(active.timer, self.state)
        except BaseException as error:
            if not self._is_result(active.timer.__qualname__, error):
                raise
        else:
            self._record(RETURNED)
            progress.timer_failures = 0
            journal.add(clock.now, active.timer, (), perf_counter() - began, 0)
            return
        progress.timer_failures += 1
        yield from self._undo(journal, clock.now + _pause_seconds(progress.timer_failures))

    # Queries ----------------------------------------------------------------------------------

    def query(self, question: object) -> Result:
        """Answer an encoded query with its reply and the timer's time; "version" with a number."""
        active, clock = self._terms.active, self._clock
        if question == "version":
            return 0 if active is None else active.number
        try:  # Anything but bytes raises one of CODING_ERRORS.
            key, arguments, zones = _read_request(question)  # type: ignore[arg-type]
        except CODING_ERRORS:
            return *NOT_A_CALL, math.inf
        if active is None or (method := active.query(key)) is None:
            status, payload, *rest = self._unsupported(key, active.queries if active else ())
            return status, payload, math.inf, *rest
        if self.restored_ms and key.startswith("position#") and self._due_after_restore():
            # A watch begins with this query, and its revision may be that of a lost change.
            return *failure(UNSUPPORTED, "the group has not finished its recovery"), math.inf
        token = CLOCK.set(Clock(clock.now, is_read_only=True))
        try:
            status, payload, *rest = method.run(self.state, arguments, zones)
        finally:
            CLOCK.reset(token)
        return status, payload, clock.alarm, *rest

    def topic_of(self, question: object) -> Hashable:
        """Return the signal after which the answer to a query may have changed; None for any."""
        try:  # Anything but bytes raises one of CODING_ERRORS.
            key, arguments, _ = _read_request(question)  # type: ignore[arg-type]
            method = self._terms.active.query(key) if self._terms.active else None
            is_signalled = method is not None and hasattr(method.function, "is_rafter_signalled")
            return msgspec.msgpack.decode(arguments)[0] if is_signalled else None
        except CODING_ERRORS:
            return None

    def _unsupported(self, key: str, known: Iterable[str]) -> Reply:
        active, name = self._terms.active, key.partition("#")[0]
        if active is None:
            text = "the group has not started: do all members open it with the same class?"
        elif key in active.new_commands:
            text = (
                "the group keeps the rules of the previous rafter release, which lack this call: "
                "its upgrade is held or unfinished. To finalize it, run all members with this "
                "release and without `hold_upgrade`"
            )
        else:
            text = (
                f"the group runs version {active.number} of its class, and has no method "
                "with this name and these parameters. A new or edited one works once all members "
                "are running with it"
            )
        others = sorted(each for each in known if each.partition("#")[0] == name)
        reply = failure(UNSUPPORTED, text)
        return (*reply, others) if others else reply

    # Versions ---------------------------------------------------------------------------------

    def describe_program(self) -> bytes:
        return pack_offers(self._terms.versions, self._terms.harmless, self.holds_upgrade)

    def is_held_by(self, program: bytes | None) -> bool:
        """Tell whether a member's program keeps the group at the rules of the previous release."""
        return holds_upgrade(program) and not self._terms.has_new_commands()

    def accepts_program(self, program: bytes) -> bool:
        """Tell whether a program has the version in force, and its enabled commands."""
        return self._terms.accepts(program)

    def plan_command(self, programs: Mapping[int, bytes | None]) -> tuple[float, bytes] | None:
        """Plan an agreement if the programs allow another, then what follows a restore or timer."""
        terms, offers = self._terms, [*map(read_offers, programs.values())]
        if rules := terms.plan_current_rules():
            planned: list[tuple[float, Agreement | None]] = [(0.0, rules)]
        elif terms.active is None:
            planned = [(0.0, terms.plan_start(offers))]
        elif self._progress.is_unsettled:
            planned = [(0.0, terms.current())]
        else:
            upgrade = self._progress.upgrade_seconds, terms.plan_upgrade(offers)
            planned = [upgrade, (0.0, terms.plan_amendment(offers))]
        plans = [(seconds, encode((_AGREE, each))) for seconds, each in planned if each]
        if command := self._due_after_restore():
            plans.append((0.0, command))
        plans += [(self._clock.alarm, TICK)] * (self._clock.alarm != math.inf)
        return min(plans, key=lambda each: each[0], default=None)

    def due_before_writes(self) -> bytes | None:
        """Return the command that old data or a restore needs before any call, if any."""
        if rules := self._terms.plan_current_rules():
            return encode((_AGREE, rules))
        return self._due_after_restore()

    def _due_after_restore(self) -> bytes | None:
        """Return the command that a recovery or import still needs, if the group allows it."""
        if self.restored_ms and self.has_waiters and hasattr(self.state, "plan_after_restore"):
            command: bytes | None = self.state.plan_after_restore(self.restored_ms)
            if command and _read_request(command).key in self._terms.enabled:
                return command
        return None

    def _agree(self, agreement: Agreement) -> Steps[None]:
        """Apply an agreement: start the state, amend its version, or upgrade it.

        Raises VersionError if this replica cannot follow.
        """
        terms, progress = self._terms, self._progress
        try:
            agreed, is_exact = terms.version_for(agreement), agreement.rules is not None
        except VersionError:
            is_next = terms.active is not None and agreement.version == terms.active.number + 1
            is_upgrade = is_next and agreement.version in terms.versions
            if not is_upgrade or self._journal is None or progress.is_unsettled:
                raise
            self._postpone_upgrade()  # its types were edited, as `upgrade` may be
            return
        if progress.is_unsettled and agreed is not terms.active:
            terms.adopt(agreement, (), terms.count)  # this explains an edit
            raise VersionError(
                f"`upgrade` of {agreed.name} had another outcome here than on the leader: make it "
                "deterministic, and restart or rebuild this replica"
            )
        progress.is_unsettled = False
        if agreement.rules and agreement.rules.ignores_results and not terms.ignores_results:
            progress.outcomes = 0  # earlier rules have no hash on which replicas agree
        if agreed is terms.active:
            yield from self._amend(agreed, agreement)
            return
        if terms.active is None:
            state = self._run(agreed.new, is_exact)
        elif self._journal is None:
            state = self._run(agreed.upgraded, self.state, is_exact)
        elif (state := (yield from self._upgraded(agreed, agreement, self._journal))) is None:
            self._postpone_upgrade()
            return
        terms.adopt(agreement, (), terms.count + 1)
        progress.upgrade_failures, progress.upgrade_seconds = 0, 0.0
        self._begin(state)

    def _amend(self, active: Version, agreement: Agreement) -> Steps[None]:
        """Put an agreement in force within a version. Added attributes get their values here."""
        terms, journal = self._terms, self._journal
        had_rules, added = terms.rules is not None, agreement.layout.keys() - terms.layout.keys()
        if added and journal is not None and not journal.is_ready:
            yield from journal.prepare()  # a snapshot may still be copying the state
        terms.adopt(agreement, terms.used, terms.count + 1)
        if added:
            initial = self._run(active.new, True)
            for name in added:
                setattr(self.state, name, getattr(initial, name))
        if added or not had_rules:
            self._begin(self.state)

    def _postpone_upgrade(self) -> None:
        progress = self._progress
        progress.is_unsettled = True
        progress.upgrade_failures += 1
        progress.upgrade_seconds = self._clock.now + _pause_seconds(progress.upgrade_failures)
        self._terms.count += 1

    def _upgraded(self, agreed: Version, agreement: Agreement, journal: Journal) -> Steps[Any]:
        """Return the state of the next version, or None if `upgrade` has failed.

        If `upgrade` was edited since the entry was written, it is not run and counts as failed: a
        failure is the likely reason for the edit. The next agreement names the leader's outcome,
        and stops a replica that had another.
        """
        self._progress.is_unsettled = True
        if agreement.rules is None or not self._terms.has_same_start(agreed, agreement.rules):
            return None
        if not journal.is_ready:
            yield from journal.prepare()
        alarm = self._clock.alarm
        try:
            if agreement.rules.is_verified:
                return self._run(agreed.successor, self.state)
            return self._run(agreed.upgraded, self.state, True)
        except BaseException as error:
            if not self._is_result(f"{agreed.name}.upgrade", error):
                raise
        self._clock.alarm = alarm
        yield from journal.undo()
        return None

    def _begin(self, state: object) -> None:
        active = self._terms.active
        is_undone = (
            active is not None and self._terms.rules is not None and not active.is_ready_type
        )
        self.state, self._captured = state, None
        self._journal = Journal(state) if is_undone else None

    # Snapshots and digests --------------------------------------------------------------------

    def _header(self) -> Header:
        terms, clock = self._terms, self._clock
        name, progress = (FORMAT, self._progress) if terms.rules else (FIRST_FORMAT, None)
        return Header(name, terms.current(), sorted(terms.used), clock.now, clock.alarm, progress)

    def _fields(self) -> dict[str, Field]:
        """Return the attributes in the agreed layout. Further ones have their initial values."""
        active = self._terms.active
        return {name: active.fields[name] for name in self._terms.layout} if active else {}

    def snapshot(self) -> Capture:
        """Capture the state. It raises TypeError, now or later, if it cannot be restored."""
        active, fields, journal = self._terms.active, self._fields(), self._journal
        if active is None:
            return StateCapture(self._header(), fields, None, None)
        active.check_attributes(self.state)
        if journal is not None:
            frozen = journal.freeze()
            comparer = Comparer(shared=frozen.shared, is_lenient=self._terms.is_verified)
            return StateCapture(self._header(), fields, frozen, comparer, self.observer.converted)
        flat = [name for name, field in fields.items() if field.is_flat and active.is_ready_type]
        self._captured = self._captured or Checkpoint(self.state, flat)
        return StateCapture(self._header(), fields, self._captured, None)

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state. Raises VersionError if this program would misread it."""
        reader, terms = Reader(chunks), Terms(self._cls)
        header, state = reader.header, None
        if header.agreement.version:
            terms.adopt(header.agreement, header.used, header.agreement.follows)
        if terms.active is not None:
            state = terms.active.new(terms.rules is not None)
        fields = {name: terms.active.fields[name] for name in terms.layout} if terms.active else {}
        for name, value in reader.values(fields).items():
            setattr(state, name, value)
        self._terms, self._progress = terms, header.progress or Progress()
        self._clock = Clock(header.now, header.alarm)
        self._begin(state)

    def digest(self) -> int:
        """Hash the state, or what the class's own plain `digest` method returns."""
        return finish(finish(self.freeze_for_digest()))

    def freeze_for_digest(self) -> Steps[Steps[int]]:
        """Return work that does as `digest`, and during which commands may be applied."""
        header = self._header()._replace(progress=Progress(self._progress.calls)).packed()
        if self._has_own_digest():
            return _combined(xxh3_64_intdigest(header + encode(self.state.digest())), None)
        if self.state is None:
            return _combined(xxh3_64_intdigest(header), None)
        work = yield from freeze(self.state, self._fields(), self._terms.added)
        return _combined(xxh3_64_intdigest(header), work)

    def _has_own_digest(self) -> bool:
        return inspect.isfunction(getattr(type(self.state), "digest", None))

    def shares_digest(self) -> bool:
        """Tell whether peers compute the same digest. Under the rules up to 0.5.0, some do not."""
        return self._terms.is_verified or self.state is None or self._has_own_digest()

    def results(self) -> int | None:
        """Return the running hash of which calls have raised, or None if the group has none."""
        return self._progress.outcomes if self._terms.ignores_results else None

    def require_results(self, expected: int) -> None:
        """Compare `results` with what this replica had here before. Raises ResultChanged."""
        if self.results() in (None, expected):
            return
        token = f"results:{expected >> 32:08x}"
        if token not in self._terms.harmless:
            raise ResultChanged(
                f"calls of {self._cls.__name__} since the last snapshot ran again, and one raised "
                "in only one of the two runs: code, a library or Python has changed, or a "
                "command is not deterministic. Start the previous program and close it in order, "
                "which saves the state, or call rebuild_group. To continue with the changed "
                f'results, put @same_as("{token}") on the class'
            )
        self._progress.outcomes = expected

    def wants_snapshot(self) -> bool:
        """Tell whether to take a snapshot that is due, so that few application calls run again."""
        return self._journal is not None

    def comparable(self) -> object:
        """Return the state for `simulate`. Raises if a snapshot would lose or change something."""
        fields = self._fields()
        values = {name: getattr(self.state, name) for name in fields}
        try:
            canonical(values, set() if self._journal is None else None)
        except ValueError as error:
            raise ValueError(f"{error}, and a snapshot would separate them: copy it") from None
        if self._terms.active is not None:
            self._terms.active.check_attributes(self.state)
        comparer, texts = Comparer() if self._journal else None, {}
        for name, value in values.items():
            for _ in fields[name].parts(value, comparer):
                pass
            texts[name] = canonical(fields[name].converted(value, keeps_kinds=bool(comparer)))
        return texts, self._header()
