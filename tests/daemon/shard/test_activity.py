import pytest

from rafter_kv.server.front_end.front_end import ClientRegistry
from rafterd.multiraft.counters import Counter
from rafterd.multiraft.shared import SharedState
from rafterd.shard.client_services import QUIET_SECONDS, Activity


@pytest.mark.parametrize("event", ["work", "request", "connection", "another shard"])
def test_a_shard_is_idle_only_a_while_after_anything_happened_on_its_node(event):
    shared, clients = SharedState(2, 2), ClientRegistry(10)
    activity = Activity(shared, clients)
    assert not activity.is_idle(10, has_work=False)
    assert activity.is_idle(10 + QUIET_SECONDS, has_work=False)
    clients.request_bytes_total += event == "request"
    clients.connections_total += event == "connection"
    shared.counter_words(1)[Counter.ENTRIES_APPLIED_TOTAL] += event == "another shard"
    assert not activity.is_idle(20, has_work=event == "work")
    assert not activity.is_idle(19.9 + QUIET_SECONDS, has_work=False)
    assert activity.is_idle(20 + QUIET_SECONDS, has_work=False)
