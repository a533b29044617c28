"""Replicas apply the effects of scripts. `test_overlay.py` replays random ones."""

from rafter_core.sessions.batch import Batch, pack_commands, pack_payload, with_trailer
from rafter_core.slices import finish
from rafter_core.state_machine import Update
from rafter_kv.data.machine.effects import locked_keys, pack_effects, replay, time_of
from rafter_kv.results import OK, Arguments, LongResult, Result
from tests.kv.server.script_effects.kit import NOW_MS, State


def effects_of(*lines: bytes, reply: Result = OK) -> list[bytes]:
    return pack_effects(NOW_MS, [b"a"], reply, [pack_commands([line.split() for line in lines])])


def test_effects_carry_their_time_keys_and_reply() -> None:
    effects = effects_of(reply=[1, None, b"x", [OK]])
    assert (time_of(effects), locked_keys(effects)) == (NOW_MS, [b"a"])
    assert State().replay(effects) == [1, None, b"x", [OK]]


def test_a_later_entry_applies_effects_at_the_time_that_the_script_saw() -> None:
    state = State(b"SET a 5 PX 10")
    batch = Batch(1, 7, 1, 1, [effects_of(b"INCR a", b"PEXPIRE a 900")])
    payload = with_trailer(pack_payload(NOW_MS + 500, [batch]), [NOW_MS])
    state.machine.update([Update(1, payload, None)])
    assert (state.run([b"GET", b"a"]), state.run([b"PTTL", b"a"])) == (b"6", 900)


def test_writes_and_messages_are_reported_in_order_even_after_an_error() -> None:
    state, seen = State(b"SET a x"), list[Arguments]()
    effects = effects_of(b"INCR a", b"PUBLISH c m", b"@2 SET a 1")
    finish(replay(state.machine.databases, effects, seen.append))
    assert [command[0] for command in seen] == [b"INCR", b"PUBLISH", b"SET"]
    assert state.run([b"GET", b"a"], 2) == b"1"


def test_many_effects_are_applied_in_slices() -> None:
    state = State()
    work = replay(state.machine.databases, effects_of(*[b"INCR a"] * 5000), lambda _: None)
    next(work)
    assert 0 < int(state.run([b"GET", b"a"])) < 5000
    assert (finish(work), state.run([b"GET", b"a"])) == (OK, b"5000")


def test_a_long_reply_is_returned_in_portions() -> None:
    reply: Result = [b"%020d" % number for number in range(30_000)]
    result = State().replay(effects_of(reply=reply))
    assert isinstance(result, LongResult)
    assert result.whole() == reply
