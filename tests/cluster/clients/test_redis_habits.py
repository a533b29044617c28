"""What tools and applications expect around the data commands, on real nodes."""

import shutil
import stat
import subprocess
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import redis

from tests.cluster.kit import Cluster, Node, running_cluster
from tests.cluster.workload import connect
from tests.support.ports import free_ports
from tests.support.raw_client import RawClient
from tests.support.waiting import wait_for

FIND_MASTER = (b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", b"jobs")


def agreed_master(cluster: Cluster) -> Node | None:
    states = set()
    for node in cluster:
        with connect(node.client_port + 2) as client:
            state = client.sentinel_masters().get("jobs", {})
        states.add(state.get("config-epoch") and state["port"])
    return next((node for node in cluster if states == {node.client_port}), None)


@pytest.mark.slow
def test_every_port_announces_a_switch_and_a_cut_off_node_sends_clients_away(
    tmp_path: Path,
) -> None:
    ports = {node: free_ports() for node in (1, 2, 3)}
    extra = {n: {"client": f'sentinel_name = "jobs"\nsentinel_port = {ports[n]}'} for n in ports}
    with running_cluster(tmp_path, shards=2, extra_of_node=extra) as cluster, ExitStack() as stack:
        master = wait_for(lambda: agreed_master(cluster), "the nodes agree")
        second, last = (node for node in cluster if node is not master)
        listeners = [
            stack.enter_context(RawClient(port, 30))
            for port in (ports[last.node], last.client_port + 1, last.client_port + 2)
        ]
        for listener in listeners:
            listener.command(b"HELLO", b"3")
            listener.command(b"SUBSCRIBE", b"+switch-master")
        master.kill()
        (message,) = {listener.reply() for listener in listeners}
        assert b"jobs 127.0.0.1 %d 127.0.0.1 " % master.client_port in message
        assert int(message.split()[-1]) in (second.client_port, last.client_port)
        second.kill()
        for listener in listeners:
            listener.rest()
        with RawClient(last.client_port) as client:
            client.send(b" ".join(FIND_MASTER) + b"\r\n")
            assert client.rest() == b""


def test_a_standalone_node_serves_a_unix_socket_also_after_a_crash(tmp_path: Path) -> None:
    with TemporaryDirectory() as short:
        path = Path(short) / "socket"
        lines = f'unixsocket = "{path}"\nunixsocketperm = "660"'
        with running_cluster(tmp_path, 1, shards=2, groups=1, extra={"client": lines}) as cluster:
            cluster.stop()
            cluster.start()
            assert stat.S_IMODE(path.stat().st_mode) == 0o660
            with redis.Redis(unix_socket_path=str(path)) as client:
                first = client.client_id()

                def has_moved() -> bool:
                    # Only a busy connection moves. A pipeline is busy on a slow machine too.
                    pipeline = client.pipeline(transaction=False)
                    for _ in range(50):
                        pipeline.incr("k")
                    return all(pipeline.execute()) and bool(client.info()["shard"])

                wait_for(has_moved, "the connection moves to the shard of the group")
                line, info = client.client_info(), client.info()
                assert (line["id"], line["addr"], line["flags"]) == (first, f"{path}:0", "U")
                assert (info["redis_mode"], info["cluster_enabled"]) == ("standalone", 0)
            with RawClient(cluster[1].client_port) as raw:
                assert b"standalone" in raw.command(b"HELLO")
                assert b"cluster support disabled" in raw.command(b"CLUSTER", b"SLOTS")
            assert cluster[1].terminate() == 0
            assert not path.exists()


@pytest.mark.skipif(shutil.which("redis-cli") is None, reason="redis-cli is not installed")
def test_redis_cli_counts_each_key_of_the_cluster_once(cluster: Cluster) -> None:
    command = ["redis-cli", "--cluster", "info", cluster[1].endpoint]
    with connect(cluster[1].client_port) as client:
        client.mset({f"counted {number}": 1 for number in range(50)})
        wait_for(  # keys of other tests may expire meanwhile
            lambda: b"[OK] %d keys" % client.dbsize() in subprocess.check_output(command),
            "the counts are equal",
        )


def test_invalidations_are_redirected_to_another_shard(one_node: Cluster) -> None:
    port = one_node[1].client_port
    with RawClient(port + 1) as source, RawClient(port + 2) as target:
        number = target.command(b"CLIENT", b"ID")[1:-2]
        target.command(b"SUBSCRIBE", b"__redis__:invalidate")
        source.send(b"CLIENT TRACKING ON REDIRECT %b\r\nGET redirected\r\n" % number)
        assert source.reply() + source.reply() == b"+OK\r\n$-1\r\n"
        source.command(b"SET", b"redirected", b"1")
        assert target.reply().endswith(b"invalidate\r\n*1\r\n$10\r\nredirected\r\n")


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("hash-max-ziplist-entries", "7"),
        ("maxmemory-policy", "allkeys-lfu"),
        ("pipeline-order", "group"),
    ],
)
def test_a_parameter_is_read_back_on_another_node(
    three_nodes: Cluster, name: str, value: str
) -> None:
    with connect(three_nodes[1].client_port) as one, connect(three_nodes[2].client_port) as two:
        with pytest.raises(redis.ResponseError, match="argument"):
            one.config_set(name, "nonsense")
        one.config_set(name, value)
        wait_for(lambda: two.config_get(name) == {name: value}, "the value is replicated")
        one.config_set(name, "default")


def test_the_announced_mode_changes_on_all_nodes(three_nodes: Cluster) -> None:
    with connect(three_nodes[1].client_port) as one, connect(three_nodes[2].client_port) as two:
        for value, is_enabled in (("standalone", 0), ("default", 1)):
            one.config_set("announce-mode", value)
            wait_for(
                lambda: two.info("cluster")["cluster_enabled"] == is_enabled,  # noqa: B023
                "the mode is replicated",
            )
