from rafter_kv.server.front_end.client_pause import ClientPause
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafter_kv.server.front_end.message_hub import Subscriber
from rafter_kv.server.front_end.monitoring.client_statistics import NEVER, ClientStatistics
from rafter_kv.server.front_end.monitoring.command_watch import (
    ALWAYS,
    FORGET_LATENCIES,
    FORGET_SLOW_COMMANDS,
    LATENCIES,
    SLOW_COMMANDS,
    SLOW_COMMANDS_COUNT,
    CommandWatch,
    WatchSettings,
)


def watch_with(*settings: int) -> CommandWatch:
    return CommandWatch(ClientStatistics(), ClientPause({}), WatchSettings(*settings))


def threshold(*settings: int) -> int:
    return watch_with(*settings).statistics.watched_microseconds


def test_the_lowest_requested_threshold_applies() -> None:
    assert threshold(500, 128, 0) == 500
    assert threshold(5000, 128, 3) == 3000
    assert threshold(-1, 128, 3) == 3000
    assert threshold(500, 0, 0) == NEVER
    assert threshold(-1, 128, 0) == NEVER


def test_all_commands_are_watched_while_a_monitor_is_connected() -> None:
    watch = watch_with(500)
    statistics = watch.statistics
    monitor = Subscriber(False)
    slot = ReplySlot(monitor, 1, 0)
    assert watch.begin_monitor(monitor, slot, 0) == "+OK"
    assert statistics.watched_microseconds == ALWAYS
    watch.end_monitor(monitor)
    watch.end_monitor(monitor)
    assert statistics.watched_microseconds == 500


def test_a_shard_answers_questions_about_its_watch() -> None:
    watch = watch_with()
    for number in range(3):
        watch.slow_log.add([b"%d" % number], 5, "address", b"name")
    watch.latencies.add(b"command", 12)
    assert watch.answer([SLOW_COMMANDS_COUNT]) == 3
    ((number, _, *rest),) = watch.answer([SLOW_COMMANDS, 1])
    assert (number, rest) == (2, [5, [b"2"], "address", b"name"])
    ((event, longest, _),) = watch.answer([LATENCIES])
    assert (event, longest) == (b"command", 12)
    watch.answer([FORGET_SLOW_COMMANDS])
    assert watch.answer([SLOW_COMMANDS_COUNT]) == 0
    assert watch.answer([FORGET_LATENCIES]) == [b"command"]
