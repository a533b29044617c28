"""Scripts in the state machine: what is kept, what replicas share, and limits."""

from collections.abc import Generator

import pytest

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.slices import finish
from rafter_core.state_machine import Update
from rafter_kv.data.legacy import engine
from rafter_kv.data.legacy.long_run import SLICE_STEPS
from rafter_kv.data.legacy.redis_library import COMMAND_STEPS, STEP_OF_SLICE
from rafter_kv.data.machine.batch_rules import without_growth
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.data.state.scripts import script_name
from rafter_kv.results import PAGE_VALUES
from rafter_kv.slots import slot_of
from tests.kv.data.commands.large_values import Replica
from tests.kv.data.lua_runtime.kit import NOW_MS, Group, error


def collect(work: Generator[int, None, object], slices: list[int]) -> object:
    """Do work to its end, and return the result."""
    while True:
        try:
            slices.append(next(work))
        except StopIteration as end:
            return end.value


def test_a_script_that_has_run_can_be_run_by_its_name() -> None:
    group = Group()
    assert group.eval("return 5") == 5
    assert group.run("EVALSHA", script_name(b"return 5"), 0) == 5
    assert group.run("EVALSHA", script_name(b"return 6"), 0) == engine._NO_SCRIPT
    assert group.run("EVALSHA", "short", 0) == engine._NO_SCRIPT


def test_noscript_precedes_the_error_for_a_wrong_number_of_keys() -> None:
    group = Group()
    assert group.run("EVALSHA_RO", "short", "k") == engine._NO_SCRIPT
    assert group.run("FCALL", "f", "k") == "-ERR Function not found"
    assert group.run("FCALL", "f", 5, "k") == "-ERR Function not found"


def test_a_script_that_only_reads_leaves_nothing_and_is_found_by_name() -> None:
    group = Group()
    before = group.machines[0].hash()
    assert group.run("EVAL_RO", "return redis.call('get','a')", 0) is None
    assert group.machines[0].hash() == before
    assert group.run("EVALSHA_RO", script_name(b"return redis.call('get','a')"), 0) is None
    script = "return redis.call('incr','a')"
    refused = "ERR Write commands are not allowed from read-only scripts."
    assert group.run("EVAL_RO", script, 0) == error(refused, script)


def test_a_logged_call_ignores_scripts_that_only_one_replica_knows() -> None:
    """Otherwise only one replica would draw random numbers, and the next SPOP would differ."""
    group, script = Group(replicas=2), b"return redis.call('srandmember','set')"
    group.run("SADD", "set", *range(100))
    group.run("EVAL_RO", script, 0)
    reading = [b"EVALSHA_RO", script_name(script), b"0"]
    assert group.write([TOGETHER], reading, [b"SPOP", b"set", b"5"])[1] == engine._NO_SCRIPT


def test_an_image_brings_scripts_and_libraries_along() -> None:
    group = Group()
    group.eval("return 5")
    group.run("SCRIPT", "LOAD", "return 6")
    group.run("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f',function() end)")
    machine, other = group.machines[0], KeyValueMachine()
    other.recover_from_snapshot(machine.save_snapshot(machine.prepare_snapshot()))
    assert other.hash() == machine.hash()
    group.machines.append(other)
    assert group.run("EVALSHA", script_name(b"return 6"), 0) == 6
    assert group.run("FCALL", "f", 0) is None


def test_random_numbers_and_time_come_from_the_log() -> None:
    group = Group(replicas=3)
    group.run("SADD", "s", *range(100))
    for _ in range(5):
        group.eval(
            "local t=redis.call('time') redis.call('rpush','l',math.random(1e6),t[1],t[2],"
            "redis.call('srandmember','s'),tostring({}),tostring(redis.call))"
        )
    assert group.run("LRANGE", "l", 1, 2) == [b"1700000000", b"123000"]
    drawn = group.run("LRANGE", "l", 0, -1)
    assert isinstance(drawn, list)
    assert len({str(number) for number in drawn[::6]}) > 1


@pytest.mark.slow
@pytest.mark.parametrize("is_caught", [False, True])
def test_an_endless_script_is_stopped_at_the_same_step(is_caught: bool) -> None:
    group = Group(replicas=2)
    for machine in group.machines:
        machine.scripts.steps_max = 2_000_000
    loop = "while true do redis.call('incr','n') end"
    script = f"pcall(function() {loop} end) return 1" if is_caught else loop
    assert group.eval(script) == "-ERR The script was ended: it took more than 2 million steps"
    count = group.run("GET", "n")
    assert isinstance(count, bytes)
    assert 1000 < int(count) < 4000


@pytest.mark.slow
@pytest.mark.interpreted
def test_a_script_that_needs_too_much_memory_is_ended() -> None:
    group = Group(replicas=2)
    script = "redis.call('incr','n') local s='x' while true do s=s..s end"
    assert group.eval(script) == "-ERR The script was ended: it needed more than 96 MB of memory"
    assert group.run("GET", "n") == b"1"


def test_a_long_script_does_nothing_twice_and_other_commands_wait_for_it() -> None:
    """The second part runs on a thread, and the loop goes on in between."""
    script = b"""
        local first = redis.call('incr', 'n')
        for i = 1, 3e6 do end
        local ok = pcall(redis.call, 'nonsense')
        return {first, redis.call('incr', 'n'), math.random(1e9), ok}
    """
    commands = [[b"EVAL", script, b"0"], [b"GET", b"n"], [b"INCR", b"n"]]
    batch = Batch(1, 7, 1, 1, commands)
    update = Update(1, pack_payload(NOW_MS, [batch]), [batch])
    machines = KeyValueMachine(), KeyValueMachine()
    (outcomes,) = machines[0].update([update])
    slices: list[int] = []
    assert collect(machines[1].update_incrementally(update), slices) == outcomes
    assert len(slices) > 5
    assert isinstance(outcomes, list)
    (first, second, _, ok), value, number = outcomes[0].results
    assert (first, second, ok, value, number) == (1, 2, None, b"2", 3)
    assert machines[0].hash() == machines[1].hash()


def test_a_long_script_pauses_for_its_commands_as_for_its_instructions() -> None:
    script = b"for i = 1, 10000 do redis.call('get', 'n') end"
    batch = Batch(1, 7, 1, 1, [[b"EVAL", script, b"0"]])
    slices = [
        *KeyValueMachine().update_incrementally(Update(1, pack_payload(NOW_MS, [batch]), None))
    ]
    assert len(slices) > 10_000 * COMMAND_STEPS // SLICE_STEPS


@pytest.mark.slow
def test_a_script_pauses_while_it_gets_a_long_array_and_while_it_returns_it() -> None:
    members = [b"%d" % number for number in range(30_000)]
    replica = Replica()
    replica.run((b"RPUSH", b"l", *members))
    counts = []
    for returned, result in ((b"#", len(members)), (b"", members)):
        script = b"return %bredis.call('lrange', 'l', 0, -1)" % returned
        assert replica.run((b"EVAL", script, b"0")) == [result]
        counts.append(len(replica.slices))
    slices_of_a_pass = len(members) * STEP_OF_SLICE // SLICE_STEPS // 2
    assert counts[0] > 3 * slices_of_a_pass
    assert counts[1] > counts[0] + slices_of_a_pass + len(members) // PAGE_VALUES


def test_a_long_random_array_does_not_depend_on_when_the_script_yields() -> None:
    results = []
    for before in (b"", b"for i = 1, 1e6 do end "):
        replica = Replica()
        replica.run((b"SADD", b"s", *(b"%d" % number for number in range(5000))))
        script = before + b"return redis.call('srandmember', 's', 3000)"
        results.append(replica.run((b"EVAL", script, b"0")))
    assert results[0] == results[1]


def test_a_script_cannot_reach_keys_of_other_groups() -> None:
    group = Group()
    group.machines[0].scripts.owns_slot = lambda slot: slot == slot_of(b"mine")
    assert group.eval("return redis.call('incr','mine')") == 1
    for command in ("'incr','other'", "'get','other'", "'sort','mine','by','w_*'"):
        script = f"return redis.call({command})"
        refused = "ERR Script attempted to access a non local key in a cluster node"
        assert group.eval(script) == error(refused, script)
    assert group.machines[0].key_count == 1
    script = "return redis.call('dbsize')"
    assert str(group.eval(script)).startswith("-ERR A script sees the keys of one group only")


def test_without_memory_a_script_may_not_begin_with_a_write_that_needs_some() -> None:
    machine = KeyValueMachine()
    scripts = [b"return redis.call('set','a','b')", b"redis.call('del','a') return 1"]
    batch = finish(without_growth(Batch(1, 7, 1, 1, [[b"EVAL", text, b"0"] for text in scripts])))
    (outcomes,) = machine.update([Update(1, pack_payload(NOW_MS, [batch]))])
    assert isinstance(outcomes, list)
    refused, done = outcomes[0].results
    assert refused == error(
        "OOM command not allowed when used memory > 'maxmemory'.", scripts[0].decode()
    )
    assert done == 1


def test_flags_restrict_a_script() -> None:
    group = Group()
    script = "#!lua flags=no-writes\nreturn redis.call('incr','a')"
    refused = "ERR Write commands are not allowed from read-only scripts."
    assert group.eval(script) == error(refused, script, 2)
    assert group.run("EVAL_RO", "#!lua\nreturn 1", 0) == engine._WRITES
    assert group.run("EVAL_RO", "#!lua flags=no-writes\nreturn 1", 0) == 1


def test_a_script_goes_on_in_another_database() -> None:
    group = Group()
    group.eval("redis.call('set','a',1) redis.call('select',3) redis.call('set','b',2)")
    assert group.run("GET", "b") is None
    assert group.machines[0].database_counts == {0: (1, 0), 3: (1, 0)}


def test_the_keys_count_is_checked() -> None:
    group = Group()
    assert group.run("EVAL", "return 1", "x") == "-ERR value is not an integer or out of range"
    assert group.run("EVAL", "return 1", -1) == "-ERR Number of keys can't be negative"
    assert "greater than number of args" in str(group.run("EVAL", "return 1", 2, "a"))
