import pytest

from rafter_kv.server.front_end.in_flight.key_waiter import KeyWaiter, KeyWaits


def test_a_waiter_must_implement_every_method() -> None:
    waiter, waits = KeyWaiter(), KeyWaits()
    assert (waiter.began_seconds, waiter.number, waiter.places) == (0.0, 0, {})
    for use in (waiter.expire, waiter.abandon):
        with pytest.raises(NotImplementedError):
            use()
    for ask in (waiter.call, waiter.queue):
        with pytest.raises(NotImplementedError):
            ask(1)
    with pytest.raises(NotImplementedError):
        waits.end(waiter)
