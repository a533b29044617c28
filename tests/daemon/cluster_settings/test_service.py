import asyncio
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from rafter_kv.results import OK, Result
from rafter_storage.replica_marks import ReplicaMark, ReplicaMarks
from rafterd.cluster_settings.files import change_files
from rafterd.shard.startup import own_directory
from tests.daemon.shard_kit import RunningServices, make_config
from tests.sim.damage import flip_header
from tests.sim.idle import kill
from tests.sim.plans import CLIENT_PORT, host_of
from tests.sim.scripted import LOST, ask, scripted, send
from tests.sim.simulation import Cluster


def test_a_restarted_shard_has_its_users_and_settings_before_any_election(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with RunningServices(make_config(tmp_path, client__requirepass="x")) as running:
            await running.lead()
            cluster = running.services.front.clients.cluster_settings
            assert cluster is not None
            replies: list[Result] = []
            later = {b"bob": b"user bob on nopass +@all -command-of-a-later-version"}
            cluster.change(lambda _: (later, OK), {"timeout": "9"}, replies.append)
            assert await running.tick_until(lambda: replies) == [OK]
        async with RunningServices(make_config(tmp_path)) as running:
            front = running.services.front
            assert front.limits.idle_seconds == 9
            assert [*map(front.clients.users[b"default"].accepts, (b"x", b"y"))] == [True, False]
            assert not front.clients.users[b"bob"].is_on

    asyncio.run(scenario())


def run_for(cluster: Cluster, seconds: float) -> None:
    cluster.world.run_until(cluster.world.now + seconds)


def start(cluster: Cluster, *nodes: int) -> None:
    for number in nodes:
        cluster.nodes[number].is_kept_down = False
        cluster.nodes[number].start()


@pytest.mark.slow
def test_a_founder_that_lost_both_maps_accepts_no_client_until_a_peer_sends_one() -> None:
    with scripted(shards=2) as cluster:
        assert ask(cluster, 1, "CONFIG SET requirepass x") == ["OK"]
        run_for(cluster, 2.0)
        first, *others = cluster.nodes.values()
        spare = own_directory(first.shards[0].boot) / "map"
        for node in others:
            kill(cluster, node)
        first.lose_power()
        flip_header(first, 0)
        first.disk.files.flip_bit(spare, 0, 0)
        first.power_up()
        run_for(cluster, 2.0)
        for shard in (1, 2):
            assert ask(cluster, 1, "PING", port=CLIENT_PORT + shard) == [LOST]
        start(cluster, 2, 3)
        run_for(cluster, 4.0)
        assert ask(cluster, 1, "GET a")[0].startswith("NOAUTH")


@pytest.mark.slow
def test_a_recovery_without_group_0_takes_the_users_from_the_spare_map() -> None:
    with scripted(nodes=1) as cluster:
        assert ask(cluster, 1, "CONFIG SET requirepass x") == ["OK"]
        run_for(cluster, 2.0)
        node = cluster.nodes[1]
        node.kill()
        ReplicaMarks(Path("/disk/data"), node.disk.files).store(0, ReplicaMark(1, is_gone=True))
        cluster.checks.ownership.is_recovering = True
        node.go_on_alone()
        node.start()
        run_for(cluster, 2.0)
        assert ask(cluster, 1, "GET a")[0].startswith("NOAUTH")


@pytest.mark.slow
def test_an_emptied_founder_executes_nothing_that_it_took_before_it_knew_the_users() -> None:
    with scripted() as cluster:
        assert ask(cluster, 1, "CONFIG SET requirepass x") == ["OK"]
        cluster.nodes[1].lose_disk()
        run_for(cluster, 3.0)
        assert ask(cluster, 2, "AUTH x", "RAFTER.REPLACE 1") == ["OK", "OK"]
        run_for(cluster, 2.0)
        ways = [(host_of(one), host_of(other)) for one, other in ((1, 2), (1, 3), (2, 1), (3, 1))]
        for way in ways:
            cluster.network.cut(*way)
        start(cluster, 1)
        run_for(cluster, 1.0)
        replies = send(cluster, 1, "PING", "SET a 1")
        run_for(cluster, 0.1)
        for way in ways:
            cluster.network.heal(*way)
        assert replies() == ["PONG", LOST]
        assert ask(cluster, 2, "AUTH x", "EXISTS a") == ["OK", "0"]


@pytest.mark.slow
def test_edits_of_an_acl_file_do_not_grow_the_settings() -> None:
    with scripted(nodes=1) as cluster:
        node, sizes = cluster.nodes[1], []
        for edit in range(5):
            names = [b"u%d-%d" % (edit, number) for number in range(600)]
            acl = {name: b"user %b on -@all" % name for name in names}
            change_files(node.shards[0].boot.shared, partial(replace, acl=acl))
            run_for(cluster, 0.5)
            state = node.map_state
            assert state is not None
            assert names[0] in state.settings.document
            sizes.append(len(state.settings.document))
        assert sizes[-1] == sizes[-2]
