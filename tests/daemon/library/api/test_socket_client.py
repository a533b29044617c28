"""Other processes, and `rafterd library`, use a node through its Unix socket."""

import dataclasses
import json
import socket
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from click.testing import CliRunner

from rafterd import (
    ClientGroup,
    GroupError,
    GroupFailed,
    NodeClient,
    NodeClosed,
    NotExecuted,
    SyncGroup,
    SyncNode,
    Tls,
)
from rafterd.library.api import socket_calls, socket_server
from rafterd.library.api.socket_protocol import frame
from rafterd.main import main
from tests.daemon.library.api.kit import configs
from tests.daemon.multiraft.machines import Digested


@pytest.fixture
def path():
    with tempfile.TemporaryDirectory() as directory:  # socket paths are limited to 107 bytes
        yield Path(directory) / "socket"


@pytest.fixture
def node(tmp_path, path):
    with SyncNode(dataclasses.replace(configs(tmp_path, 1)[1], socket=path)) as node:
        node.open_group(1, Digested).propose(b"1")
        yield node


@pytest.fixture
def client(node, path):
    with NodeClient(path) as client:
        yield client


def rafterd(*words, status=0):
    result = CliRunner().invoke(main, [*map(str, words)], catch_exceptions=False)
    assert result.exit_code == status, result.output
    return result.output


def test_a_client_of_0_6_0_is_told_what_to_do_and_changes_nothing(node, client, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(socket_calls, "frame", lambda *fields: frame(*fields[:4]))
        with pytest.raises(GroupError, match=r"0\.6\.0 or earlier.*restart the client"):
            client.group(1).propose(b"1")
    assert client.group(1).read("value") == 1


def test_a_client_says_what_to_do_about_a_node_of_0_6_0(client, monkeypatch):
    monkeypatch.setattr(socket_server, "GREETING", (1,))
    with pytest.raises(GroupError, match=r"0\.6\.0 or earlier.*upgrade the node"):
        client.group(1).propose(b"1")


@pytest.mark.slow
def test_a_client_has_the_interface_and_errors_of_a_sync_group(node, client, path):
    assert path.stat().st_mode & 0o777 == 0o600
    assert {name for name in dir(SyncGroup) if name[0] != "_"} <= {*dir(ClientGroup)}
    group = client.group(1)
    with ThreadPoolExecutor(8) as pool:
        waiting = pool.submit(group.wait_for, "value", lambda value: value == 51)
        assert sorted(pool.map(group.propose, [b"1"] * 50)) == [*range(2, 52)]
    assert waiting.result() == group.read("value") == 51
    assert (group.leader, group.members.voters) == (1, (1,))
    assert group.snapshot().index == group.status().snapshot_index
    assert client.status() == node.status()
    with pytest.raises(GroupError, match="AssertionError"):
        group.read("unknown")
    with pytest.raises(NotExecuted, match="last voter"):
        group.remove(1)
    with pytest.raises(GroupFailed, match="not open here"):
        client.group(2).propose(b"1", timeout=0.05)


@pytest.mark.slow
def test_a_call_waits_for_a_restarting_node(node, client):
    group = client.group(1)
    assert group.read("value") == 1
    node.close()
    with pytest.raises(NodeClosed):
        group.propose(b"100", timeout=0.1)
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(group.propose, b"1", timeout=30)
        node.start()
        node.open_group(1, Digested)
    assert waiting.result() == 2


@pytest.mark.slow
def test_one_client_at_a_time_runs_the_task_of_the_leader(client):
    group, lock = client.group(1), threading.Lock()

    def task(term, lost):
        assert lock.acquire(blocking=False)
        result = group.propose(b"1")
        lock.release()
        return result

    with ThreadPoolExecutor(4) as pool:
        assert sorted(pool.map(group.while_leading, [task] * 4)) == [2, 3, 4, 5]


def test_bad_requests_and_surplus_connections_are_refused(client, path, monkeypatch):
    with pytest.raises(NotExecuted, match="does not know the call 'close'"):
        client._call(object, "close")
    with socket.socket(socket.AF_UNIX) as raw:
        raw.connect(str(path))
        raw.recv(100)
        raw.sendall(b"\xff" * 4)
        assert raw.recv(100) == b""
    monkeypatch.setattr(socket_server, "CONNECTIONS_MAX", 1)
    with pytest.raises(NotExecuted, match="1 local connections"):
        NodeClient(path).group(1).read("value", timeout=0.1)
    assert client.group(1).read("value") == 1


@pytest.mark.slow
def test_a_second_node_does_not_take_over_the_socket(client, path, tmp_path):
    config = dataclasses.replace(configs(tmp_path / "other", 1)[1], socket=path)
    with pytest.raises(OSError, match="cannot listen on the socket"):
        SyncNode(config).start()
    assert client.group(1).read("value") == 1


@pytest.mark.slow
def test_the_commands_export_delete_and_import_a_group(node, path, tmp_path):
    at, backup = ("--socket", path), tmp_path / "backup"
    assert json.loads(rafterd("library", "status", "--json", *at))[0]["role"] == "leader"
    assert "nodes 1" in rafterd("library", "check", 1, *at)
    assert "no quorum" in rafterd("library", "rebuild", 1, "--timeout", 0.1, *at, status=1)
    rafterd("library", "export", 1, backup, *at)
    rafterd("library", "delete", 1, *at, status=1)
    rafterd("library", "delete", 1, "--yes", *at)
    node.close()
    assert "is not a socket" in rafterd("library", "status", *at, status=1)
    rafterd("library", "import", 1, backup, "--data-dir", node.config.data, "--id", 1)
    node.start()
    assert node.join_group(1, Digested).propose(b"1") == 2


@pytest.mark.slow
def test_nodes_connect_once_a_wrong_certificate_is_reloaded(tmp_path, path):
    def config(node, directory, **settings):
        rafterd("cert", "node", directory, "--id", node)
        files = {
            "certificate": f"node-{node}.crt",
            "key": f"node-{node}.key",
            "authority": "ca.crt",
        }
        tls = Tls(**{name: directory / file for name, file in files.items()})
        return dataclasses.replace(plain[node], tls=tls, **settings)

    plain, old, new = configs(tmp_path, 2), tmp_path / "old", tmp_path / "new"
    for directory in (old, new):
        rafterd("cert", "authority", directory)
    with SyncNode(config(1, old, socket=path)) as one, SyncNode(config(2, new)) as two:
        group, _ = one.open_group(1, Digested), two.open_group(1, Digested)
        with pytest.raises(NotExecuted):
            group.propose(b"1", timeout=0.3)
        old.rename(tmp_path / "gone")
        assert "old" in rafterd("library", "reload-certificates", "--socket", path, status=1)
        config(1, new)
        new.rename(old)
        rafterd("library", "reload-certificates", "--socket", path)
        assert group.propose(b"1", timeout=30) == 1
