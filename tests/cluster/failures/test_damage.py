"""Damaged logs, foreign peers and second servers, with real processes and real disks."""

import shutil
import subprocess
import sys
from pathlib import Path

import redis

from rafter_kv.slots import group_by_slot, slot_of
from rafter_storage.record import PREFIX_BYTES
from tests.cluster.kit import START_SECONDS, Cluster, Node, running_cluster
from tests.cluster.workload import connect
from tests.storage.verification_support import records_of
from tests.support.waiting import wait_for


def _segments(node: Node, shard: int = 0) -> list[Path]:
    return sorted((node.data_directory / "shards-00001" / f"{shard:05d}" / "wal").glob("*.log"))


def _last_byte_used(path: Path) -> int:
    """Return the offset of the last byte that is not zero."""
    return len(path.read_bytes().rstrip(b"\0")) - 1


def _flip(path: Path, offset: int) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        byte = file.read(1)[0]
        file.seek(offset)
        file.write(bytes([byte ^ 0x40]))


def _verify(node: Node) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "rafterd", "wal", "verify", str(node.data_directory)]
    return subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)


def test_a_torn_last_record_is_cut_at_start(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, shards=1, groups=1) as cluster:
        node = cluster[1]
        client = connect(node.client_port)
        for number in range(50):
            client.set(f"k{number}", number)
        client.close()
        node.kill()
        # Half a record behind the last whole one, as a power cut in the middle of a write leaves.
        path = _segments(node)[-1]
        content = path.read_bytes()
        used = _last_byte_used(path) + 1
        aligned = (used + 7) // 8 * 8
        torn = content[aligned - PREFIX_BYTES - 64 : aligned - 40]
        with path.open("r+b") as file:
            file.seek(aligned)
            file.write(torn)
        node.start()
        node.wait_ready()
        client = connect(node.client_port)
        assert [client.get(f"k{number}") for number in range(50)] == [
            str(number).encode() for number in range(50)
        ]
        assert client.set("later", "1") is True
        client.close()
        node.kill()
        node.start()
        node.wait_ready()
        client = connect(node.client_port)
        assert client.get("later") == b"1"
        client.close()


def test_a_flipped_byte_refuses_that_group_and_says_where(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, shards=1, groups=4) as cluster:
        node = cluster[1]
        client = connect(node.client_port)
        for number in range(400):
            client.set(f"k{number}", "v" * 50 + str(number))
        value = b"v" * 50 + b"200"
        client.close()
        node.kill()
        assert _verify(node).returncode == 0
        path = _segments(node)[0]
        offset = path.read_bytes().index(value)
        record = max(start for start, _ in records_of(path) if start < offset)
        _flip(path, offset)
        done = _verify(node)
        assert done.returncode == 1
        assert done.stderr.startswith(f"rafterd: {path}, offset {record}: group "), done.stderr
        node.start()
        wait_for(node.accepts_clients, "the node is alive")
        wait_for(lambda: "group out of service" in node.log(), "the log names the damage")
        line = next(line for line in node.log().splitlines() if "group out of service" in line)
        assert f"{path}, offset {record}" in line
        wait_for(lambda: "group" in node.http("/readyz?verbose")[1], "the shard has reported")
        status, text = node.http("/readyz?verbose")
        assert status == 503
        assert "group" in text
        client = connect(node.client_port)
        pipeline = client.pipeline(transaction=False)
        for number in range(40):
            pipeline.get(f"k{number}")
        replies = pipeline.execute(raise_on_error=False)
        errors = [str(reply) for reply in replies if isinstance(reply, Exception)]
        values = {number: reply for number, reply in enumerate(replies) if isinstance(reply, bytes)}
        assert errors, "the damaged group does not serve"
        assert all("damaged" in error for error in errors), errors
        assert values, "the other groups serve"
        assert all(value == b"v" * 50 + b"%d" % number for number, value in values.items())
        client.close()


def test_a_damaged_replica_of_three_is_rebuilt_while_the_others_serve(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, shards=1, groups=2) as cluster:
        client = connect(cluster[1].client_port)
        for number in range(200):
            client.set(f"k{number}", "v" * 50 + str(number))
        client.close()
        path = _segments(cluster[3])[0]
        wait_for(lambda: _has_caught_up(cluster, cluster[3]), "the node has all entries")
        wait_for(lambda: b"v" * 50 + b"199" in path.read_bytes(), "they are in its log")
        cluster[3].kill()
        _flip(path, path.read_bytes().index(b"v" * 50 + b"100"))
        cluster[3].start()
        wait_for(lambda: "group out of service" in cluster[3].log(), "the log names the damage")
        wait_for(cluster[3].accepts_clients, "the node is alive")
        client = connect(cluster[3].client_port)
        wait_for(lambda: _reads_all(client), "the damaged node routes to the others")
        wait_for(lambda: "replica rebuilt" in cluster[3].log(), "the replica is rebuilt")
        cluster[3].wait_ready()
        assert client.set("later", "1") is True
        client.close()


def _reads_all(client: redis.Redis) -> bool:
    try:
        values = [client.get(f"k{number}") for number in range(200)]
    except redis.RedisError:
        return False
    return values == [b"v" * 50 + str(number).encode() for number in range(200)]


def _write_to_group(client: redis.Redis, group: int, count: int) -> None:
    owners = group_by_slot(2)
    keys = [f"k{number}" for number in range(10 * count)]
    for key in [key for key in keys if owners[slot_of(key.encode())] == group][:count]:
        client.set(key, "v")


def test_a_node_whose_disk_forgot_synced_writes_has_that_group_rebuilt(tmp_path: Path) -> None:
    # One node leads all groups. So the others get no entry meanwhile, not even of an election.
    patient = {"raft": 'first_leader = "none"\nelection_timeout_ticks = 1000'}
    eager = {"raft": 'first_leader = "self"\nelection_timeout_ticks = 100'}
    extra_of_node = {1: eager, 2: patient, 3: patient}
    with running_cluster(tmp_path, 3, shards=1, groups=2, extra_of_node=extra_of_node) as cluster:
        leader, node = cluster[1], cluster[3]
        wait_for(lambda: all(cluster.leader_of(g) == 1 for g in range(3)), "node 1 leads")
        client = connect(leader.client_port)
        for group in (1, 2):
            _write_to_group(client, group, 20)
        wait_for(lambda: _has_caught_up(cluster, node), "the node has all entries")
        node.kill()
        shutil.copytree(node.data_directory, tmp_path / "older")
        node.start()
        node.wait_ready()
        _write_to_group(client, 1, 20)
        wait_for(lambda: _has_caught_up(cluster, node), "the node has all entries")
        node.kill()
        shutil.copy(node.data_directory / "runs", tmp_path / "older")  # only the log has forgotten
        shutil.rmtree(node.data_directory)
        (tmp_path / "older").rename(node.data_directory)
        node.start()
        wait_for(lambda: "truncated or lost" in node.log(), "it is noticed")
        pids = node.shard_pids()
        wait_for(lambda: "replica rebuilt" in node.log(), "the replica is rebuilt")
        wait_for(lambda: _has_caught_up(cluster, node), "the node has all entries")
        assert "shard gives up" not in node.log()
        _write_to_group(client, 1, 1)
        client.close()
        assert node.shard_pids() == pids


def _has_caught_up(cluster: Cluster, node: Node) -> bool:
    name = "rafter_raft_commit_index"
    return all(other.metric(name) == node.metric(name) for other in cluster)


def _is_refused(node: Node, missing: Path) -> None:
    """Start a node that must not start: it ends with an error that says what is missing."""
    node.start()
    assert node.process is not None
    assert node.process.wait(START_SECONDS) == 1
    node.process = None
    line = next(line for line in node.log().splitlines() if f"rafterd: {missing}: " in line)
    assert "restore them, or move the data directory away and replace the node" in line


def test_a_node_whose_log_was_emptied_does_not_start_as_if_it_were_new(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, shards=1, groups=2) as cluster:
        node = cluster[3]
        client = connect(node.client_port)
        for number in range(50):
            client.set(f"k{number}", number)
        client.close()
        node.kill()
        wal = _segments(node)[0].parent
        wal.rename(tmp_path / "lost")
        _is_refused(node, wal)
        wal.mkdir(mode=0o700)
        _is_refused(node, wal)
        assert not list(wal.iterdir())
        wal.rmdir()
        (tmp_path / "lost").rename(wal)
        node.start()
        node.wait_ready()
        client = connect(node.client_port)
        assert client.get("k49") == b"49"
        client.close()


def test_a_node_that_lost_the_newest_segment_of_its_log_does_not_start(tmp_path: Path) -> None:
    extra = {"client": "value_bytes_max = 131072", "storage": "segment_bytes = 1048576"}
    with running_cluster(tmp_path, 1, shards=1, groups=1, extra=extra) as cluster:
        node = cluster[1]
        client = connect(node.client_port)
        for number in range(15):
            client.set(f"k{number}", bytes(100_000))
        index = _segments(node)[0].with_suffix(".index")
        wait_for(index.exists, "the index of the first segment is written")
        client.close()
        node.kill()
        newest = _segments(node)[-1]
        newest.rename(tmp_path / "lost")
        _is_refused(node, newest)
        (tmp_path / "lost").rename(newest)
        node.start()
        node.wait_ready()
        client = connect(node.client_port)
        assert len(client.get("k14") or b"") == 100_000
        client.close()


def test_a_second_server_on_the_same_data_directory_is_refused(one_node: Cluster) -> None:
    node = one_node[1]
    done = subprocess.run(
        [sys.executable, "-m", "rafterd", "--config", str(node.config_path),
         "--client-listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"],
        capture_output=True, text=True, timeout=30, cwd=node.directory,
    )  # fmt: skip
    assert done.returncode != 0
    done = subprocess.run(
        [sys.executable, "-m", "rafterd", "--set", f"node.data_dir={node.data_directory}",
         "--set", "node.shards=2", "--set", "cluster.groups=5"],
        capture_output=True, text=True, timeout=30, cwd=node.directory,
    )  # fmt: skip
    assert done.returncode != 0
    assert str(node.data_directory) in done.stderr
    assert str(node.process.pid if node.process else 0) in done.stderr, done.stderr
    assert connect(node.client_port).ping() is True


def test_a_peer_of_another_cluster_is_refused_and_logged(tmp_path: Path) -> None:
    ours = Cluster(tmp_path / "ours", 3, groups=2)
    try:
        ours.start()
        ours[3].kill()
        ours[3].data_directory.rename(tmp_path / "aside")
        # Node 3 of another cluster, but at the address where ours expects its node 3.
        text = ours[3].config_path.read_text().replace("[cluster]", '[cluster]\nname = "another"')
        ours[3].config_path.write_text(text)
        ours[3].start()
        for node in (ours[1], ours[2]):
            node.wait_ready()
        wait_for(lambda: 'reason="other cluster' in ours[1].log(), "the refusal is logged")
        client = connect(ours[1].client_port)
        assert client.set("a", "1") is True
        client.close()
        wait_for(lambda: ours[1].metric("rafter_peer_handshakes_refused_total"), "it is counted")
    finally:
        ours.stop()


def test_an_old_copy_of_a_data_directory_is_refused_and_does_not_start_again(
    tmp_path: Path,
) -> None:
    with running_cluster(tmp_path, 3, shards=2, groups=2) as cluster:
        node = cluster[3]
        node.kill()
        shutil.copytree(node.data_directory, tmp_path / "older")
        node.start()
        node.wait_ready()
        node.kill()
        shutil.rmtree(node.data_directory)
        (tmp_path / "older").rename(node.data_directory)
        for _ in range(2):
            node.start()
            assert node.process is not None
            assert node.process.wait(START_SECONDS) == 1
            node.process = None
        assert f"rafterd: {node.data_directory} is an old copy" in node.log()
