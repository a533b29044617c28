from rafter_kv.front_end.sentinel_view import SentinelNode, SentinelView, switch_message


def test_only_a_change_of_address_is_a_switch() -> None:
    first = SentinelView(master=SentinelNode("a", "one", 1))
    second = SentinelView(master=SentinelNode("b", "two", 2))
    assert switch_message(first, second) == b"mymaster one 1 two 2"
    assert switch_message(first, SentinelView(master=first.master, epoch=5)) is None
    assert switch_message(SentinelView(), first) is None
