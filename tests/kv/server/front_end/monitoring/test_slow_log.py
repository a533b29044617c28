from rafter_kv.server.front_end.monitoring.slow_log import SlowLog, shortened


def numbers(log: SlowLog, count: int = -1) -> list[int]:
    return [entry.number for entry in log.last(count)]


def test_the_newest_entries_come_first_and_the_oldest_are_dropped() -> None:
    log = SlowLog(3)
    for number in range(5):
        log.add([b"GET", b"%d" % number], 7, "127.0.0.1:9", b"me")
    assert numbers(log) == [4, 3, 2]
    assert numbers(log, 2) == [4, 3]
    assert log.last(1)[0].arguments == [b"GET", b"4"]
    log.resize(1)
    assert numbers(log) == [4]
    log.clear()
    assert len(log) == 0


def test_shards_of_a_node_never_use_the_same_number() -> None:
    logs = [SlowLog(9, first, 2) for first in range(2)]
    for log in logs * 3:
        log.add([b"PING"], 1, "", b"")
    assert sorted(numbers(logs[0]) + numbers(logs[1])) == [0, 1, 2, 3, 4, 5]


def test_long_commands_are_shortened_as_in_redis() -> None:
    assert shortened([b"x"] * 32) == [b"x"] * 32
    assert shortened([b"x"] * 33) == [*[b"x"] * 31, b"... (2 more arguments)"]
    assert shortened([b"x" * 128, b"y" * 200]) == [
        b"x" * 128,
        b"y" * 128 + b"... (72 more bytes)",
    ]
