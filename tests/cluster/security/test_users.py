"""Users and settings belong to the cluster: all nodes have them, also after a restart."""

import signal
import socket
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.cluster.growing import cli, launch, peer_of
from tests.cluster.kit import HOST, PORTS_PER_NODE, Cluster, Node, running_cluster
from tests.support.ports import free_ports
from tests.support.waiting import wait_for

ROOT = "root of-root"
AS_ROOT = ("--user", "root", "--password", "of-root")
USERS = "user root on >of-root ~* &* +@all\nuser app on >of-app ~app:* +@all\n"


def ask(node: Node, login: str, *commands: str | list[str], shard: int = 0) -> Any:
    """Send a pipeline. Return the last reply, or the first error."""
    connection: Any = redis.Connection(
        HOST, node.client_port + 1 + shard, protocol=2, socket_timeout=30, decode_responses=True
    )
    connection.redis_connect_func = connection._parser.on_connect  # no commands before the login
    lines = [f"AUTH {login}", *commands] if login else commands
    try:
        words = [line.split() if isinstance(line, str) else line for line in lines]
        connection.send_packed_command(connection.pack_commands(words))
        return [connection.read_response() for _ in lines][-1]
    except redis.RedisError as error:
        return error
    finally:
        connection.disconnect()


def logs_in(node: Node, login: str, shard: int = 0) -> bool:
    reply = ask(node, login, "PING", shard=shard)
    assert reply == "PONG" or isinstance(reply, redis.AuthenticationError), reply
    return bool(reply == "PONG")


def listens(node: Node) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, node.client_port + 1)) == 0


def reload(node: Node) -> None:
    before = node.log().count("reloaded")
    assert node.process is not None
    node.process.send_signal(signal.SIGHUP)
    wait_for(lambda: node.log().count("reloaded") > before, "the node has read its files")


def protected(directory: Path, nodes: int) -> dict[int, dict[str, str]]:
    extra = {}
    for node in range(1, nodes + 1):
        password, users = directory / f"password{node}", directory / f"users{node}"
        for path, text in ((password, "first\n"), (users, USERS)):
            path.touch(0o600)
            path.write_text(text)
        extra[node] = {"client": f'requirepass_file = "{password}"\nacl_file = "{users}"'}
    return extra


@pytest.fixture(scope="module")
def three(module_path: Path) -> Iterator[Cluster]:
    extra = protected(module_path, 3)
    with running_cluster(module_path, shards_of_node={2: 2}, extra_of_node=extra) as cluster:
        for node in cluster:
            assert ask(node, ROOT, "ACL DELUSER nobody") == 0
        yield cluster


def test_a_user_is_created_and_deleted_on_all_shards_before_the_reply(three: Cluster) -> None:
    places = [(three[1], 0), (three[2], 0), (three[2], 1), (three[3], 0)]
    create = "ACL SETUSER bob on >of-bob +@all"
    assert ask(three[2], ROOT, create, "AUTH bob of-bob", shard=1) == "OK"
    assert all(logs_in(node, "bob of-bob", shard) for node, shard in places)
    with socket.create_connection((HOST, three[3].client_port), 30) as connected:
        connected.sendall(b"AUTH bob of-bob\r\n")
        assert connected.recv(100) == b"+OK\r\n"
        assert ask(three[1], ROOT, "MULTI", *["ACL DELUSER bob"] * 2, "EXEC") == [1, 0]
        assert not any(logs_in(node, "bob of-bob", shard) for node, shard in places)
        assert connected.recv(100) == b""


def test_passwords_overlap_and_a_reloaded_file_ends_the_rotation(three: Cluster) -> None:
    assert ask(three[1], ROOT, "CONFIG SET requirepass old", "ACL SETUSER default >new") == "OK"
    assert [logs_in(three[3], each) for each in ("first", "old", "new")] == [False, True, True]
    assert ask(three[1], ROOT, "ACL SETUSER default -keys") == "OK"
    (three[2].directory / "password2").write_bytes(b"\xef\xbb\xbfnew\r\n")
    reload(three[2])
    wait_for(lambda: not logs_in(three[3], "old"), "the old password is gone")
    assert logs_in(three[3], "new")
    assert "no permissions" in str(ask(three[3], "new", "KEYS *"))


def test_a_new_cluster_keeps_a_reload_from_before_it_has_its_level(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 2, extra_of_node=protected(tmp_path, 2))
    try:
        cluster[1].start()
        wait_for(lambda: "node serves" in cluster[1].log(), "it waits for the other node")
        (tmp_path / "password1").write_text("second\n")
        reload(cluster[1])
        wait_for(lambda: logs_in(cluster[1], "second"), "the new password counts")
        assert not cluster[1].is_ready()
        cluster[2].start()
        cluster[1].wait_ready()
        assert cluster[1].has_all_commands()
        assert ask(cluster[1], "second", "SET a 1") == "OK"
    finally:
        cluster.stop()


def test_scripts_obey_selectors_and_read_only_keys_on_any_node(three: Cluster) -> None:
    assert ask(three[1], ROOT, "ACL SETUSER lua on >x %R~* +@all (+set ~own)") == "OK"
    script = "redis.call('get', 'other') return redis.call('set', ARGV[1], 1)"
    for node in three:
        assert ask(node, "lua x", ["EVAL", script, "0", "own"]) == "OK"
        assert "ACL failure" in str(ask(node, "lua x", ["EVAL", script, "0", "other"]))


def test_settings_take_effect_on_other_nodes(three: Cluster) -> None:
    def configure(text: str) -> None:
        assert ask(three[1], ROOT, f"CONFIG SET {text}") == "OK"

    other = three[2]
    configure("notify-keyspace-events E$ lua-time-limit 20 slowlog-log-slower-than 0")
    client: Any = redis.Redis(HOST, other.client_port, username="root", password="of-root")
    with client, client.pubsub() as events:
        events.subscribe("__keyevent@0__:set")
        assert events.get_message(timeout=30)
        client.set("key", 1)
        client.set("large", bytes(100_000))
        assert events.get_message(timeout=30)["data"] == b"key"
    stopped = str(ask(other, ROOT, ["EVAL", "while true do end", "0"]))
    assert "than 0.02 s" in stopped or "than 0.24 s" in stopped  # CPU time, or elapsed time
    assert "failed" in str(ask(other, ROOT, "CONFIG SET requirepass s3cret timeout x"))
    slow = str(ask(other, ROOT, "SLOWLOG GET"))
    assert "requirepass" in slow
    assert "s3cret" not in slow
    with socket.create_connection((HOST, other.client_port), 30) as idle:
        configure("timeout 1 maxmemory 1kb")
        assert idle.recv(1) == b""
    assert ask(other, ROOT, "CONFIG GET maxmemory") == ["maxmemory", "1024"]
    wait_for(lambda: "maxmemory" in str(ask(other, ROOT, "SET key 1")), "writes are refused")
    configure("timeout default maxmemory default lua-time-limit default")
    wait_for(lambda: ask(other, ROOT, "SET key 1") == "OK", "writes are accepted")


@pytest.mark.parametrize("command", ["backup", "archive --once"])
def test_users_come_back_from_a_backup_only_on_request(
    three: Cluster, tmp_path: Path, command: str
) -> None:
    file = str(tmp_path / "backup" if command == "backup" else tmp_path)
    assert ask(three[1], ROOT, "ACL SETUSER saved on >x (+ping %R~a)") == "OK"
    cli(three, *AS_ROOT, *command.split(), file)
    assert ask(three[1], ROOT, "ACL DELUSER saved") == 1
    cli(three, *AS_ROOT, "restore", file, "--continue")
    assert not logs_in(three[3], "saved x")
    cli(three, *AS_ROOT, "restore", file, "--continue", "--users")
    assert logs_in(three[3], "saved x")


def test_users_survive_a_join_a_crash_and_a_lockout_without_a_quorum(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 2, groups=1, extra_of_node=protected(tmp_path, 2)) as cluster:
        first, port = cluster[1], free_ports(PORTS_PER_NODE)
        lines = cli(cluster, *AS_ROOT, "node", "add", peer_of(port))
        joined = launch(cluster, tmp_path, port, lines)
        wait_for(partial(listens, joined), "the new node listens")
        assert not logs_in(joined, "")
        assert logs_in(joined, "app of-app")
        joined.wait_ready()
        assert ask(first, ROOT, "ACL SETUSER late on >of-late +ping", "ACL SAVE") == "OK"
        changes = ("CONFIG SET timeout 77 requirepass forgotten", "ACL DELUSER app late")
        assert ask(joined, ROOT, *changes) == 2
        for node in cluster:
            node.kill()
        for node in (joined, first):
            node.start()
            wait_for(partial(listens, node), "it listens without a quorum")
            assert not any(logs_in(node, x) for x in ("", "first", "app of-app", "late of-late"))
            assert ask(node, "forgotten", "CONFIG GET timeout") == ["timeout", "77"]
            if node is joined:
                node.kill()
        (tmp_path / "password1").write_text("rescue")
        reload(first)
        wait_for(lambda: logs_in(first, "rescue"), "the operator is back in")
        assert isinstance(ask(first, "rescue", "RAFTER.STATUS"), list)
        cluster[2].start()
        wait_for(lambda: ask(cluster[2], "rescue") == "OK", "the new password is replicated")
        assert ask(first, ROOT, "ACL LOAD") == "OK"
        assert logs_in(cluster[2], "late of-late")
        stored = [path for path in first.data_directory.rglob("*.log") if path.is_file()]
        data = b"".join(path.read_bytes()[: 1 << 20] for path in stored)
        assert b"user late" in data
        assert not any(word in data for word in (b"of-late", b"forgotten", b"rescue"))
