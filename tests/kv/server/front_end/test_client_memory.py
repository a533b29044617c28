"""Who may grow and who is closed, in virtual time. tests/cluster/memory has real nodes."""

import pytest

from rafter_kv.server.front_end.client_memory import ClientMemory, MemoryHolder

MIB = 1 << 20


class Client(MemoryHolder):
    """Asks for replies, and reads `rate` bytes of them in each poll."""

    def __init__(self, node: "Node", rate: int = 0) -> None:
        super().__init__(False)
        self.node, self.rate = node, rate
        self.unread = self.read = self.wanted = self.standing = 0
        self.is_closed = False
        node.clients.append(self)

    @property
    def moved_bytes(self) -> int:
        return self.read

    @property
    def waits_for_server(self) -> bool:
        return not self.unread

    def measure_memory(self) -> tuple[int, int, int]:
        return self.unread, 0, self.standing

    def regulate(self) -> None:
        """See `step`."""

    def cut_off(self, reason: str) -> None:
        self.is_closed, self.unread = True, 0

    def ask(self, size_bytes: int) -> "Client":
        self.wanted = size_bytes
        self.step()
        return self

    def step(self) -> None:
        taken = min(self.rate, self.unread)
        self.unread, self.read = self.unread - taken, self.read + taken
        if self.wanted and self.node.memory.admits(self, self.wanted):
            self.unread, self.wanted = self.unread + self.wanted, 0
        self.node.memory.measure(self)


class Node:
    def __init__(self, limit_bytes: int) -> None:
        self.memory = ClientMemory()
        self.memory.limit_bytes = self.memory.standing_bytes_max = limit_bytes
        self.clients: list[Client] = []
        self.polls = self.peak_bytes = 0

    def run(self, seconds: float) -> None:
        for _ in range(round(10 * seconds)):
            self.polls += 1
            for client in self.clients:
                client.step()
            self.peak_bytes = max(self.peak_bytes, self.memory.buffered_bytes)
            self.memory.poll(self.polls / 10)


def test_many_clients_that_never_read_stay_near_the_budget_and_are_closed():
    node = Node(128 * MIB)
    clients = [Client(node).ask(30 * MIB) for _ in range(50)]
    node.run(60)
    assert node.peak_bytes <= (128 + 32) * MIB
    assert sum(not each.is_closed for each in clients) <= 5


@pytest.mark.parametrize("size_bytes", [5 * MIB, 17 * MIB, 40 * MIB])
def test_clients_that_read_are_all_served_in_turn(size_bytes):
    node = Node(16 * MIB)
    clients = [Client(node, rate=MIB).ask(size_bytes) for _ in range(10)]
    node.run(60)
    assert [each.read for each in clients] == [size_bytes] * 10
    assert node.peak_bytes <= 16 * MIB + size_bytes


def test_no_reply_waits_behind_much_larger_ones():
    node = Node(16 * MIB)
    for _ in range(20):
        Client(node).ask(20 * MIB)
    assert not Client(node, rate=MIB).ask(MIB).wanted
    assert not Client(node, rate=MIB).ask(3 * MIB).wanted


def test_a_newcomer_waits_for_one_stall_however_many_came_before():
    node = Node(16 * MIB)
    for _ in range(100):
        Client(node).ask(3 * MIB)
    newcomer = Client(node, rate=MIB).ask(3 * MIB)
    node.run(3)
    assert newcomer.read == 3 * MIB


def test_slow_readers_are_closed_only_when_another_has_waited_long():
    node = Node(16 * MIB)
    slow = [Client(node, rate=50_000).ask(size * MIB) for size in (15, 40)]
    node.run(10)
    assert not any(each.is_closed for each in slow)
    fast = Client(node, rate=4 * MIB).ask(40 * MIB)
    node.run(9)
    assert (slow[1].is_closed, fast.read) == (True, 40 * MIB)


def test_a_client_alone_may_exceed_the_default_budget_until_another_waits():
    node = Node(16 * MIB)
    alone = Client(node).ask(100 * MIB)
    node.run(60)
    assert not alone.is_closed
    for _ in range(2):
        Client(node, rate=MIB).ask(20 * MIB)
    node.run(1)
    assert alone.is_closed


def test_a_fast_client_with_a_large_backlog_costs_a_small_stalled_one_nothing():
    node = Node(16 * MIB)
    small, fast = Client(node).ask(MIB), Client(node, rate=2 * MIB).ask(200 * MIB)
    node.run(12)
    assert (small.is_closed, fast.read) == (False, 200 * MIB)


def test_standing_state_is_no_backlog_and_small_amounts_are_always_accepted():
    node = Node(16 * MIB)
    listener = Client(node)
    listener.standing = 16 * MIB
    reader = Client(node).ask(15 * MIB)
    node.run(10)
    assert (listener.is_closed, reader.is_closed, reader.wanted) == (False, False, 0)
    assert node.memory.is_over_quota(listener, 400)
    assert not node.memory.is_over_quota(reader, 400)
