"""Execution times in virtual time: each command gets its own, without the pauses."""

from collections.abc import Generator

from rafter_core.slices import Slices
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.stopwatch import timed
from rafter_kv.server.script_effects.fiber import Fiber
from tests.kv.data.machine.kit import Log, apply


def timed_machine() -> KeyValueMachine:
    """Return a machine in which adding or reading a key takes a microsecond."""
    machine = KeyValueMachine()
    keys = machine.databases.first
    machine.slices = Slices(print, print, lambda: (keys.key_count + keys.hits) / 1e6)
    machine.slices.give_time(1.0)
    return machine


def test_each_write_and_read_has_its_own_time() -> None:
    machine, log = timed_machine(), Log()
    batch = log.batch(b"SET a 1", b"SET b 1", b"MSET c 1 d 1 e 1", b"SET f 1")
    assert apply(machine, log.entry(1, batch))[0].times == [10, 10, 30, 10]
    machine.look_up_some([[b"GET", b"a"], [b"MGET", b"a", b"b"], [b"GET", b"c"]], 1)
    assert machine.read_times == [10, 20, 10]


def test_a_follower_measures_nothing() -> None:
    log = Log()
    entry = log.entry(1, log.batch(b"SET a 1"), is_leader=False)
    assert apply(timed_machine(), entry)[0].times is None


def test_the_pauses_of_long_work_do_not_count() -> None:
    now, times = [0.0], [0, 0]

    def work() -> Generator[int, None, None]:
        for _ in range(3):
            now[0] += 1e-6
            yield 1 << 20

    def body() -> None:
        fiber.lap()
        fiber.finish(timed(work(), lambda: now[0], times, 0))
        times[1] = fiber.lap()

    fiber = Fiber(Slices(print, print, lambda: now[0]))
    assert fiber.begin(body)
    for _ in fiber.rest():
        now[0] += 5.0
    assert times == [30, 30]
