"""The state machine of a replicated class.

The log decides which version is in force, and which of its commands are enabled: the leader
proposes an *agreement* on what the programs of all members have. A replica whose program lacks
something that the log has used raises, which stops that replica alone.

A snapshot is a sequence of length-prefixed frames: a `_Header`, then `[attribute, part]`.
"""

from __future__ import annotations

import functools
import inspect
import math
import struct
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec
from xxhash import xxh3_64, xxh3_64_intdigest

from rafterd.library.api.machine import Capture, Result
from rafterd.objects.classes import Version, version_of
from rafterd.objects.log_time import CLOCK, Clock
from rafterd.objects.methods import INVALID, RAISED, RETURNED, UNSUPPORTED, Reply, failure
from rafterd.objects.shapes import CODING_ERRORS, canonical, encode

FORMAT: Final = "rafter-object-1"
TICK: Final = encode(("tick", ()))
"""A command that only advances the time."""

_AGREE: Final = "agree"
_DONE: Final = RETURNED, encode(None)
_NOT_A_CALL: Final = failure(INVALID, "the request is not a call: use a proxy, or Method.encode")
_LENGTH: Final = struct.Struct("<Q")


class _Agreement(NamedTuple):
    follows: int
    """The number of agreements before it. One that comes late is ignored."""
    version: int
    layout: dict[str, str]
    commands: list[str]


class _Header(NamedTuple):
    format: str
    agreement: _Agreement
    used: list[str]
    now: float
    alarm: float


class _Offer(NamedTuple):
    """One version in a program."""

    layout_hash: int
    commands: list[str]


_read_request: Final = msgspec.msgpack.Decoder(tuple[str, msgspec.Raw]).decode
_read_agreement: Final = msgspec.msgpack.Decoder(_Agreement).decode
_read_part: Final = msgspec.msgpack.Decoder(tuple[str, bytes]).decode


class VersionError(Exception):
    """A program cannot apply what its group has agreed on."""


def replicated(cls: type) -> Callable[[], ObjectMachine]:
    """Return the `make` of a class, for `create_group`, `join_group`, `open_group` and `simulate`.

    Raises TypeError if the class cannot be replicated.
    """
    version_of(cls)
    return functools.partial(ObjectMachine, cls)


class ObjectMachine:
    """The `Machine` of a class. `state` is its instance, or None before the group has started."""

    def __init__(self, cls: type) -> None:
        self.state: Any = None
        self._versions: dict[int, Version] = {}
        each: Version | None = version_of(cls)
        while each is not None:
            self._versions[each.number], each = each, each.previous
        self._offers = {
            number: _Offer(xxh3_64_intdigest(encode(each.layout)), sorted(each.commands))
            for number, each in self._versions.items()
        }
        self._active: Version | None = None
        self._agreements = 0
        self._enabled: set[str] = set()
        self._used: set[str] = set()
        """The commands of this version that were called. They stay enabled."""
        self._clock = Clock()

    # Commands and queries ---------------------------------------------------------------------

    def set_log_time(self, seconds: float) -> None:
        """Advance the time. An imported state may be ahead of its new log."""
        self._clock.now = max(self._clock.now, seconds)

    def apply(self, commands: Sequence[bytes]) -> list[Reply]:
        token = CLOCK.set(self._clock)
        try:
            return [*map(self._execute, commands)]
        finally:
            CLOCK.reset(token)

    def _execute(self, request: bytes) -> Reply:
        clock, active = self._clock, self._active
        if active is not None and clock.alarm <= clock.now:
            clock.alarm = math.inf
            if active.timer is not None:
                active.timer(self.state)
        try:
            key, arguments = _read_request(request)
            agreement = _read_agreement(arguments) if key == _AGREE else None
        except CODING_ERRORS:
            return _NOT_A_CALL
        if active is not None and key in self._enabled:
            return self._call(active, key, arguments)
        if agreement:
            self._agree(agreement)
        elif request != TICK:
            return self._unsupported()
        return _DONE

    def _call(self, active: Version, key: str, arguments: msgspec.Raw) -> Reply:
        if key not in self._used:
            _require_commands(active, [key])
            self._used.add(key)
        method, state = active.commands[key], self.state
        if not method.rolls_back:
            return method.run(state, arguments)
        alarm = self._clock.alarm
        saved = {name: field.save(getattr(state, name)) for name, field in active.fields.items()}
        reply = method.run(state, arguments)
        if reply[0] == RAISED:
            self._clock.alarm = alarm
            for name, field in active.fields.items():
                setattr(state, name, field.load(saved[name]))
        return reply

    def query(self, question: object) -> Result:
        """Answer an encoded query with its reply and the timer's time; "version" with a number."""
        active, clock = self._active, self._clock
        if question == "version":
            return 0 if active is None else active.number
        try:
            key, arguments = _read_request(question)  # type: ignore[arg-type]
        except CODING_ERRORS:
            return *_NOT_A_CALL, math.inf
        if active is None or key not in active.queries:
            return *self._unsupported(), math.inf
        token = CLOCK.set(Clock(clock.now, is_read_only=True))
        try:
            return *active.queries[key].run(self.state, arguments), clock.alarm
        finally:
            CLOCK.reset(token)

    def _unsupported(self) -> Reply:
        if self._active is None:
            text = "the group has not started: do all members open it with the same class?"
        else:
            text = (
                f"the group runs version {self._active.number} of its class, and has no method "
                "with this name and these parameters. A new one works once all members are "
                "running with it"
            )
        return failure(UNSUPPORTED, text)

    # Versions ---------------------------------------------------------------------------------

    def describe_program(self) -> bytes:
        return encode(self._offers)

    def accepts_program(self, program: bytes) -> bool:
        """Tell whether a program has the version in force, and its enabled commands."""
        active = self._active
        if active is None:
            return False
        offer, own = _read_offers(program).get(active.number), self._offers[active.number]
        if offer is None or offer.layout_hash != own.layout_hash:
            return False
        return self._enabled <= {*offer.commands}

    def plan_command(self, programs: Mapping[int, bytes | None]) -> tuple[float, bytes] | None:
        """Plan an agreement if the programs allow another, and else the timer."""
        agreement = self._next_agreement([*map(_read_offers, programs.values())])
        if agreement is not None:
            return 0.0, encode((_AGREE, agreement))
        return None if self._clock.alarm == math.inf else (self._clock.alarm, TICK)

    def _next_agreement(self, programs: list[dict[int, _Offer]]) -> _Agreement | None:
        def having(number: int) -> list[set[str]]:
            own = self._offers.get(number)
            offers = [each[number] for each in programs if number in each]
            return [{*one.commands} for one in offers if own and one.layout_hash == own.layout_hash]

        if self._active is None:
            # A quorum suffices to start, but an absent member may lack any later version.
            running = sum(map(bool, programs))
            choose = max if running == len(programs) else min
            number = choose((n for n in self._offers if len(having(n)) == running > 0), default=0)
            return self._agreement(number, set.intersection(*having(number))) if number else None
        number = self._active.number
        if len(having(number + 1)) == len(programs) > 0:
            return self._agreement(number + 1, set.intersection(*having(number + 1)))
        known = having(number)
        if len(known) < len(programs) or not known:
            known.append(self._enabled)
        commands = set.intersection(*known) | self._used
        return None if commands == self._enabled else self._agreement(number, commands)

    def _agreement(self, number: int, commands: set[str]) -> _Agreement:
        layout = self._versions[number].layout if number else {}
        return _Agreement(self._agreements, number, layout, sorted(commands))

    def _agree(self, agreement: _Agreement) -> None:
        if agreement.follows != self._agreements:
            return
        agreed = self._require_version(agreement)
        if agreed is not self._active:
            self.state = agreed.new() if self._active is None else agreed.upgraded(self.state)
            self._active, self._used = agreed, set()
        self._agreements += 1
        self._enabled = {*agreement.commands, *self._used}

    def _require_version(self, agreement: _Agreement) -> Version:
        number, own = agreement.version, self._versions.get(agreement.version)
        if own is None:
            advice = "upgrade it" if number > max(self._versions) else "keep that as `previous`"
            raise VersionError(
                f"the group's data has version {number} of its class, and this program has "
                f"{sorted(self._versions)}: {advice}"
            )
        if differing := own.layout.items() ^ agreement.layout.items():
            name = min(differing)[0]
            raise VersionError(
                f"`{name}` is {agreement.layout.get(name, 'absent')} in version {number} of the "
                f"group's data, and {own.layout.get(name, 'absent')} in {own.name}: keep the old "
                f"class, and declare the new one with @version({number + 1}, previous=...)"
            )
        return own

    # Snapshots and digests --------------------------------------------------------------------

    def _header(self) -> _Header:
        agreement = self._agreement(self._active.number if self._active else 0, self._enabled)
        return _Header(FORMAT, agreement, sorted(self._used), self._clock.now, self._clock.alarm)

    def snapshot(self) -> Capture:
        """Capture the state. Raises TypeError if it differs from its declaration."""
        parts = {}
        if self._active is not None:
            self._active.check_attributes(self.state)
            for name, field in self._active.fields.items():
                parts[name] = field.capture(getattr(self.state, name))
        return _Capture(encode(self._header()), parts)

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state. Raises VersionError if this program would misread it."""
        frames = _frames(chunks)
        try:
            header = msgspec.msgpack.decode(next(frames, b""), type=_Header)
            if header.format != FORMAT:
                raise ValueError(f"it has the format {header.format}")
        except CODING_ERRORS as error:
            raise VersionError(f"the snapshot is not that of a replicated class: {error}") from None
        active, state = None, None
        values: dict[str, Any] = {}
        if header.agreement.version:
            active = self._require_version(header.agreement)
            _require_commands(active, header.used)
            for name, part in map(_read_part, frames):
                values[name] = active.fields[name].add_part(values.get(name), part)
            state = active.new()
            for name in active.fields:
                setattr(state, name, values[name])
        for _ in frames:
            raise VersionError("the snapshot has a state, but no version")
        self._active, self.state, self._agreements = active, state, header.agreement.follows
        self._enabled, self._used = {*header.agreement.commands}, {*header.used}
        self._clock = Clock(header.now, header.alarm)

    def digest(self) -> int:
        """Return a hash of the state, or of what the class's own plain `digest` method returns."""
        found = xxh3_64(encode(self._header()))
        if inspect.isfunction(getattr(type(self.state), "digest", None)):
            found.update(encode(self.state.digest()))
        elif self._active is not None:
            for name, field in self._active.fields.items():
                found.update(field.digest(getattr(self.state, name)))
        return int(found.intdigest())

    def comparable(self) -> object:
        """Return the state for `simulate`. Raises if a snapshot would lose or change something."""
        for _ in self.snapshot().chunks():
            pass
        fields = {} if self._active is None else self._active.fields
        values = {name: getattr(self.state, name) for name in fields}
        try:
            canonical(values, set())
        except ValueError as error:
            raise ValueError(f"{error}, and a snapshot would separate them: copy it") from None
        texts = {name: canonical(fields[name].restored(value)) for name, value in values.items()}
        return texts, self._header()


class _Capture:
    def __init__(self, header: bytes, parts: dict[str, Iterable[bytes]]) -> None:
        self._header = header
        self._parts = parts

    def chunks(self) -> Iterator[bytes]:
        yield _LENGTH.pack(len(self._header)) + self._header
        for name, parts in self._parts.items():
            for part in parts:
                frame = encode((name, part))
                yield _LENGTH.pack(len(frame)) + frame

    def close(self) -> None:
        self._parts = {}


def _frames(chunks: Iterable[bytes]) -> Iterator[bytes]:
    buffer = bytearray()
    for chunk in chunks:
        buffer += chunk
        while len(buffer) >= _LENGTH.size:
            end = _LENGTH.size + _LENGTH.unpack_from(buffer)[0]
            if len(buffer) < end:
                break
            yield bytes(buffer[_LENGTH.size : end])
            del buffer[:end]
    if buffer:
        raise ValueError("it ends within a frame")


def _read_offers(program: bytes | None) -> dict[int, _Offer]:
    """Return no versions for a member that is down, or runs another kind of machine."""
    try:
        return msgspec.msgpack.decode(program or b"", type=dict[int, _Offer])
    except CODING_ERRORS:
        return {}


def _require_commands(active: Version, keys: Iterable[str]) -> None:
    if missing := sorted({*keys} - active.commands.keys()):
        raise VersionError(
            f"the group has executed `{missing[0].partition('#')[0]}`, which {active.name} lacks "
            "or has with other parameters: run a program that has it. To remove or change a "
            f"command, keep the old class and add @version({active.number + 1}, previous=...)"
        )
