"""What a leader puts into the log in place of scripts."""

from collections.abc import Sequence
from typing import Any

from rafter_kv.data.machine.batch_rules import REFUSED
from rafter_kv.data.machine.effects import EFFECTS
from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.data.script_requests import CROSS_GROUP, RUN
from rafter_kv.results import OK, OUT_OF_MEMORY, Arguments
from rafter_kv.server.script_effects.evaluator import Evaluator
from rafter_kv.slots import slot_of
from tests.kv.fake_front_end import FakeFrontEnd
from tests.kv.server.script_effects.kit import NOW_MS, State, within
from tests.kv.server.transactions.kit import script

BOTH = [RUN, b"", *script("redis.call('incr', 'a') return redis.pcall('incr', 'b')")]
READ = [RUN, b"", *script("return redis.call('get', 'a')")]


def rewrite(state: State, commands: Sequence[Arguments], **options: Any) -> list[Arguments]:
    evaluator = Evaluator(FakeFrontEnd(1).coordinator.environment, state.overlay(), **options)
    return within(evaluator.overlay, lambda: evaluator.rewrite(commands, None))


def apply(state: State, commands: Sequence[Arguments], **options: Any) -> list[Any]:
    logged = rewrite(state, commands, **options)
    return [state.replay(each) if each[0] == EFFECTS else state.run(each) for each in logged]


def test_a_script_sees_the_earlier_writes_of_its_batch() -> None:
    assert apply(State(), [[b"SET", b"a", b"5"], BOTH, [b"INCR", b"a"], READ]) == [OK, 1, 7, b"7"]


def test_a_script_sees_the_random_choice_of_an_earlier_command() -> None:
    state = State(b"SADD s " + b" ".join(b"%d" % number for number in range(50)))
    members = [RUN, b"", *script("return redis.call('smembers', 's')")]
    popped, left = apply(state, [[b"SPOP", b"s"], members])
    assert sorted(map(int, [popped, *left])) == [*range(50)]


def test_a_script_that_reaches_a_foreign_or_locked_key_is_undone() -> None:
    commands, results = [[b"SET", b"a", b"5"], BOTH, READ], [OK, CROSS_GROUP, b"5"]
    assert apply(State(), commands, owns_slot=slot_of(b"a").__eq__) == results
    assert apply(State(), commands, owns_slot=bool, claim=lambda keys: b"b" not in keys) == results


def test_a_transaction_is_refused_as_a_whole_if_a_script_needs_the_coordinator() -> None:
    logged = rewrite(State(), [[TOGETHER], [b"INCR", b"a"], BOTH], owns_slot=slot_of(b"a").__eq__)
    assert logged == [(REFUSED, CROSS_GROUP.encode())] * 3


def test_a_script_sees_wall_clock_time_while_the_group_is_ahead() -> None:
    source = """
        local now = redis.call('time')[1] * 1000
        redis.call('set', 'a', 1, 'pxat', now + 50)
        return {now, redis.call('pttl', 'a'), redis.call('pexpiretime', 'a') - now}"""
    results = apply(State(), [[RUN, b"", *script(source)]], ahead_ms=9000)
    assert results == [[NOW_MS - 9000, 50, 50]]


def test_plain_commands_do_not_grow_an_overlay_beyond_the_free_memory() -> None:
    state = State(b"SETRANGE a 100000 x")
    copies = [[b"COPY", b"a", b"%d" % number] for number in range(30)]
    overlay, environment = state.overlay(), FakeFrontEnd(1).coordinator.environment
    evaluator = Evaluator(environment, overlay, free_bytes=lambda: 350_000 - overlay.grown_bytes)
    logged = within(overlay, lambda: evaluator.rewrite([*copies, READ], None))
    assert overlay.grown_bytes < 350_000
    assert logged[:-1] == [*copies[:3], *[(REFUSED, OUT_OF_MEMORY.encode())] * 27]
    assert len(state.replay(logged[-1])) == 100_001
