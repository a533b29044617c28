"""On a full node, careless clients cost the others no reply, no data and no connection."""

import contextlib
import random
from collections.abc import Iterator, Sequence

import pytest
import redis

from rafterd.offline_tools.certificates import make_authority, open_authority
from tests.cluster.kit import HOST, Cluster, running_cluster
from tests.cluster.memory.tenants import (
    APPLICATIONS,
    CARELESS,
    CATALOG,
    DATA,
    SECONDS,
    Application,
    Site,
    store_orders,
)
from tests.cluster.resident import MIB, resident_bytes
from tests.cluster.searching import create
from tests.cluster.workload import PATIENT
from tests.support.waiting import wait_for

LIMIT_BYTES = 96 * MIB
SEARCH_LIBRARY_BYTES_MAX = 24 * MIB


def load_search_libraries(cluster: Cluster, site: Site) -> None:
    """Check this fixed cost of a shard apart from what data and clients take.

    A shard's first TLS handshake and first writes bring some MiB of program files into memory, so
    they come before the measurement.
    """
    with site.client() as client:
        for number in range(32):  # some in each group
            client.hset(f"sample:{number}", "label", "x")
        before = {node.node: resident_bytes(node) for node in cluster}
        create(client, "sample", "label TAG")
    wait_for(
        lambda: all(node.metric("rafter_search_documents") == 32 for node in cluster),
        "all nodes have the index",
        SECONDS,
    )
    for node in cluster:
        grown_bytes = resident_bytes(node) - before[node.node]
        assert grown_bytes < SEARCH_LIBRARY_BYTES_MAX * len(node.shard_pids())


def fill(site: Site, policy: str) -> None:
    with site.client() as client:
        client.config_set("maxmemory", LIMIT_BYTES, "maxmemory-policy", policy)
        for number in range(10 * LIMIT_BYTES // MIB):
            assert client.set(f"cached:{number}", DATA[:250_000], ex=3600)
            if not number % 10 and client.info("stats")["evicted_keys"]:
                break
        client.hset("{c}catalog", mapping=CATALOG)
        client.set("{c}file", DATA)
        store_orders(client)


@contextlib.contextmanager
def running(site: Site) -> Iterator[list[Application]]:
    applications = [Application(site, rounds) for rounds in APPLICATIONS]
    for each in applications:
        each.start()
    try:
        yield applications
    finally:
        for each in applications:
            each.stop_asked.set()
        for each in applications:
            each.join(SECONDS)
    assert [fault for each in applications for fault in each.faults] == []


def see_served(applications: Sequence[Application], rounds: int = 3) -> None:
    """Wait until each application has done some more rounds."""
    for each, before in [(each, each.rounds_done) for each in applications]:
        wait_for(
            lambda x=each, n=before + rounds: x.faults or x.rounds_done >= n,  # type: ignore[misc]
            f"{each.name} is served",
            SECONDS,
        )
        assert each.faults == []


def see_bounded(cluster: Cluster, empty: dict[int, int]) -> None:
    for node in cluster:
        if node.is_running:
            grown_bytes = resident_bytes(node, "VmHWM") - empty[node.node]
            assert grown_bytes < 2 * LIMIT_BYTES + 32 * MIB * len(node.shard_pids())


def test_applications_are_served_beside_careless_clients(tmp_path):
    with running_cluster(tmp_path, 1, groups=2, extra=PATIENT) as cluster:
        site, empty = Site(cluster[1].client_port), {1: resident_bytes(cluster[1])}
        fill(site, "volatile-lru")
        with running(site) as applications, contextlib.ExitStack() as stack:
            for careless in CARELESS:
                careless(site, stack)
                see_served(applications)
            see_bounded(cluster, empty)


def is_outage(error: Exception) -> bool:
    return isinstance(error, redis.RedisError) and (
        "TIMEOUT" in str(error) or isinstance(error, redis.exceptions.ClusterDownError)
    )


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", [1, 2])
def test_also_with_tls_several_shards_eviction_of_any_key_and_a_failover(tmp_path, seed):
    ca = make_authority(tmp_path / "tls", "test", 10).certificate
    certificate, key = open_authority(tmp_path / "tls").issue_node("node", [HOST], 10)
    lines = f'{PATIENT["client"]}\ntls_certificate = "{certificate}"\ntls_key = "{key}"'
    with running_cluster(tmp_path, shards=2, groups=4, extra={"client": lines}) as cluster:
        leader = cluster[wait_for(lambda: cluster.leader_of(1))]
        site = Site(cluster[leader.node % 3 + 1].client_port, str(ca), evicts_all=True)
        load_search_libraries(cluster, site)
        empty = {node.node: resident_bytes(node) for node in cluster}
        fill(site, "allkeys-lru")
        with running(site) as applications:
            for has_failover in (False, True, False):
                with contextlib.ExitStack() as stack:
                    for careless in random.Random(seed).sample(CARELESS, len(CARELESS)):
                        careless(site, stack)
                        see_served(applications)
                    if has_failover:
                        for each in applications:
                            each.is_excused = is_outage
                        leader.kill()
                        see_served(applications)
                        for each in applications:
                            each.is_excused = lambda _error: False
            see_bounded(cluster, empty)
