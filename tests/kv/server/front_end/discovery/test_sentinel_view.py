from rafter_kv.server.front_end.discovery.sentinel_view import (
    SentinelNode,
    SentinelView,
    events_between,
    switch_message,
)


def test_only_a_change_of_address_is_a_switch() -> None:
    first = SentinelView(master=SentinelNode("a", "one", 1))
    second = SentinelView(master=SentinelNode("b", "two", 2))
    assert switch_message(first, second) == b"mymaster one 1 two 2"
    assert switch_message(first, SentinelView(master=first.master, epoch=5)) is None
    assert switch_message(SentinelView(), first) is None


def test_a_switch_and_the_loss_of_the_master_have_events_for_node_redis() -> None:
    first = SentinelView(master=SentinelNode("a", "one", 1), is_down=False)
    second = SentinelView(master=SentinelNode("b", "two", 2), is_down=False)
    down = SentinelView(master=first.master)
    assert events_between(first, first) == {}
    assert events_between(first, second)[b"+slave"] == b"slave one:1 one 1 @ mymaster two 2"
    assert events_between(first, down) == {b"+sdown": b"master mymaster one 1"}
    assert events_between(down, first) == {b"-sdown": b"master mymaster one 1"}
