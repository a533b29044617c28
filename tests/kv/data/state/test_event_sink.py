"""Events that are held back for one key."""

from rafter_kv.data.state.event_sink import EventSink


def test_other_keys_and_expiry_are_not_held_back() -> None:
    delivered: list[tuple[int, bytes, bytes]] = []
    sink = EventSink(lambda *event: delivered.append(event), 0)
    sink.begin(b"k")
    for event, key in ((b"expired", b"k"), (b"sadd", b"k"), (b"set", b"other"), (b"sadd", b"k")):
        sink.emit(3, event, key)
    assert sink.end(()) == [b"sadd"]
    sink.emit(3, b"del", b"k")
    assert delivered == [(3, b"expired", b"k"), (3, b"set", b"other"), (3, b"del", b"k")]
