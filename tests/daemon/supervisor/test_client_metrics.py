from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.registry import Collector

from rafter_kv.server.front_end.front_end import ClientRegistry
from rafter_kv.server.front_end.monitoring.client_statistics import CommandCount, bucket_of
from rafterd.multiraft.shared import SharedState
from rafterd.serving.counts import ClientCounts
from rafterd.supervisor.client_metrics import collect_client_metrics
from tests.daemon.fakes import lone_hub


def test_times_are_a_histogram_by_command() -> None:
    clients = ClientRegistry(10)
    counts = ClientCounts(SharedState(1, 1), 0, clients, lone_hub())
    count = clients.statistics.commands[b"CONFIG|GET"] = CommandCount()
    for microseconds in (10, 100, 300, 1023, 1024, 50_000_000):
        count.calls += 1
        count.microseconds += microseconds
        count.times[bucket_of(microseconds)] += 1
    count.failed = 2
    clients.statistics.errors["ERR"] = 2
    clients.statistics.changes += 1
    counts.publish()

    class Clients(Collector):
        def collect(self):
            return collect_client_metrics(counts)

    registry = CollectorRegistry(auto_describe=False)
    registry.register(Clients())
    lines = generate_latest(registry).decode().splitlines()
    for bound, calls in (("6.4e-05", 1), ("0.000256", 2), ("0.001024", 4), ("0.004096", 5)):
        name = "rafter_command_duration_seconds_bucket"
        assert f'{name}{{command="config|get",le="{bound}"}} {calls}.0' in lines
    assert 'rafter_command_duration_seconds_count{command="config|get"} 6.0' in lines
    assert 'rafter_command_duration_seconds_sum{command="config|get"} 50.002457' in lines
    assert 'rafter_command_failed_total{command="config|get"} 2.0' in lines
    assert 'rafter_errors_total{error="ERR"} 2.0' in lines
