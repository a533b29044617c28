"""The subscriptions of connections, in one shard."""

from collections import deque
from collections.abc import Callable

from rafter_core.slices import STEPS_PER_TURN, Slices
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafter_kv.server.front_end.message_hub import CHANNEL, PATTERN, MessageHub
from tests.kv.fake_front_end import Listener


class Noted(MessageHub):
    def __init__(self) -> None:
        self.callbacks: deque[Callable[[], None]] = deque()
        super().__init__(Slices(self.callbacks.append, lambda _: None))
        self.noted: list[str] = []

    def name_added(self, kind: int, name: bytes) -> None:
        self.noted.append(f"+{kind} {name.decode()}")

    def name_removed(self, kind: int, name: bytes) -> None:
        self.noted.append(f"-{kind} {name.decode()}")


def test_added_and_removed_names_are_recorded() -> None:
    hub, one, other = Noted(), Listener(), Listener()
    for client in (one, one, other):
        hub.subscribe(client, CHANNEL, b"a")
    hub.subscribe(one, PATTERN, b"a")
    hub.unsubscribe(one, CHANNEL, b"a")
    hub.unsubscribe(one, CHANNEL, b"a")
    assert hub.noted == ["+0 a", "+1 a"]
    hub.forget(other)
    hub.forget(one)
    hub.forget(one)
    assert hub.noted == ["+0 a", "+1 a", "-0 a", "-1 a"]


def test_a_connection_with_many_subscriptions_is_forgotten_in_slices() -> None:
    hub, client = Noted(), Listener()
    for number in range(2 * STEPS_PER_TURN):
        hub.subscribe(client, CHANNEL, b"%d" % number)
    hub.forget(client)
    left = hub.subscriptions.name_count(CHANNEL)
    assert 0 < left < 2 * STEPS_PER_TURN
    last = b"%d" % (2 * STEPS_PER_TURN - 1)
    hub.subscribe(client, CHANNEL, last)  # again, after a RESET
    while hub.callbacks:
        hub.callbacks.popleft()()
    assert hub.subscriptions.names(CHANNEL) == [last]


def test_a_connection_gets_no_message_while_it_is_being_forgotten() -> None:
    hub, client = Noted(), Listener()
    for number in range(2 * STEPS_PER_TURN):
        hub.subscribe(client, CHANNEL, b"%d" % number)
    hub.subscribe(client, CHANNEL, b"news")
    hub.subscribe(client, PATTERN, b"n*")
    hub.forget(client)
    assert hub.subscriptions.deliver(CHANNEL, b"news", b"missed") == 0
    hub.subscribe(client, CHANNEL, b"news")
    assert hub.subscriptions.deliver(CHANNEL, b"news", b"x") == 1
    assert client.pushed == [b"*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\nx\r\n"]


def test_many_names_are_searched_in_slices_and_encoded_as_the_client_takes_them() -> None:
    hub, client = Noted(), Listener()
    names = [b"%d" % number for number in range(2 * STEPS_PER_TURN)]
    for name in names:
        hub.subscribe(client, CHANNEL, name)
    slot = ReplySlot(Listener(), 2, 0)  # the second reply never comes
    hub.find_names(CHANNEL, b"*", slot, 0)
    assert slot.waiting == 2
    while hub.callbacks:
        hub.callbacks.popleft()()
    assert slot.waiting == 1
    assert slot.replies[0] == names
