"""What `config check` finds in the files that a configuration names."""

from __future__ import annotations

import os
import socket
from pathlib import Path

import pytest

from rafter_storage.data_directory import DataDirectory
from rafter_storage.file_system import RealFileSystem
from rafterd.config.loading import load_config
from rafterd.offline_tools.certificates import make_authority, open_authority
from rafterd.supervisor.start_check import Findings, check_start
from tests.support.ports import HOST, free_ports


@pytest.fixture
def tls(tmp_path: Path) -> Path:
    directory = tmp_path / "tls"
    make_authority(directory, "test", 1)
    for node in (1, 2):
        open_authority(directory).issue_node(f"node-{node}", [], 1)
    return directory


def found_in(tmp_path: Path, **keys: object) -> Findings:
    port = free_ports(4)
    overrides = {
        "node.data_dir": str(tmp_path / "data"),
        "node.shards": "1",
        "client.listen": f"{HOST}:{port}",
        "peer.listen": f"{HOST}:{port + 2}",
        "http.listen": f"{HOST}:{port + 3}",
    }
    overrides |= {key.replace("__", "."): str(value) for key, value in keys.items()}
    return check_start(load_config(overrides=overrides).config)


def peer_files(tls: Path, node: int = 1) -> dict[str, object]:
    return {
        "peer__tls_certificate": tls / f"node-{node}.crt",
        "peer__tls_key": tls / f"node-{node}.key",
        "peer__tls_ca": tls / "ca.crt",
    }


def test_a_valid_setup_has_no_findings_and_nothing_is_created(tmp_path: Path, tls: Path) -> None:
    assert found_in(tmp_path, **peer_files(tls)) == Findings([], [])
    assert not (tmp_path / "data").exists()


def test_files_that_a_start_refuses_are_named_all_at_once(tmp_path: Path, tls: Path) -> None:
    password = tmp_path / "password"
    password.write_text("a\nb\n")
    password.chmod(0o600)
    client = {"client__tls_certificate": tls / "node-1.crt", "client__tls_key": tls / "no.key"}
    keys = peer_files(tls, node=2) | client | {"client__requirepass_file": password}
    problems, warnings = found_in(tmp_path, **keys)
    assert warnings == []
    peer, client_key, secret = problems
    assert "the certificate is not that of node 1" in peer
    assert client_key.startswith(f"client.tls_key = {tls}/no.key: cannot be read: No such file")
    assert "must hold one line" in secret


def test_a_missing_authority_is_found(tmp_path: Path, tls: Path) -> None:
    problems, _ = found_in(tmp_path, **peer_files(tls) | {"peer__tls_ca": "none.crt"})
    assert problems == [
        "peer.tls_ca = none.crt: cannot be read: No such file or directory",
        f"relative paths are resolved in {Path.cwd()}",
    ]


def test_data_that_lost_their_identity_and_a_file_in_the_way_are_found(tmp_path: Path) -> None:
    (tmp_path / "data/snapshots/1").mkdir(parents=True)
    (problem,) = found_in(tmp_path).problems
    assert "identity is missing" in problem
    (tmp_path / "file").touch()
    (problem,) = found_in(tmp_path, node__data_dir=tmp_path / "file/data").problems
    assert problem == f"node.data_dir = {tmp_path}/file/data: {tmp_path}/file is a file"


def test_a_data_directory_that_others_can_change_is_found_and_stays_as_it_is(
    tmp_path: Path,
) -> None:
    data = tmp_path / "data"
    (data / "somebody").mkdir(parents=True)
    data.chmod(0o1777)
    (problem,) = found_in(tmp_path).problems
    assert problem == (
        f"{data} has mode 1777: other users could replace its contents; "
        f"use a dedicated directory, such as {data}/rafterd"
    )
    assert data.stat().st_mode & 0o7777 == 0o1777
    assert [below.name for below in data.iterdir()] == ["somebody"]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_root_checks_that_some_user_can_run_a_node_on_the_data(
    tmp_path: Path,
) -> None:
    data = tmp_path / "data"
    data.mkdir(0o755)
    (warning,) = found_in(tmp_path).warnings
    assert warning.endswith("belongs to root, so only a node that root runs can use it")
    os.chown(data, 1234, -1)
    assert found_in(tmp_path) == Findings([], [])
    (data / "lock").touch(0o600)  # as a start by root leaves it on a volume
    (problem,) = found_in(tmp_path).problems
    assert problem == (
        f"{data}/lock belongs to user 0, but the node runs as user 1234: "
        f"start it as that user, or run chown -R 1234 {data}/lock"
    )
    os.chown(data, 0, -1)
    assert found_in(tmp_path) == Findings([], [])


def test_a_disk_without_space_for_new_logs_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(RealFileSystem, "free_bytes", lambda _files, _path: 100 << 20)
    assert found_in(tmp_path) == Findings([], [])
    problems, (warning,) = found_in(tmp_path, storage__segment_bytes=128 << 20)
    assert problems == []
    assert warning == (
        f"node.data_dir = {tmp_path}/data: the next start creates new logs, which need at least "
        f"{128 << 20} bytes, and {100 << 20} are free"
    )


def test_a_busy_port_is_reported_unless_the_node_itself_runs(tmp_path: Path) -> None:
    with socket.create_server((HOST, 0)) as other:
        listen = f"{HOST}:{other.getsockname()[1]}"
        problems, warnings = found_in(tmp_path, http__listen=listen)
        assert problems == []
        assert len(warnings) == 1
        assert "in use by another process" in warnings[0]
        directory = DataDirectory.acquire(tmp_path / "data")
        assert found_in(tmp_path, http__listen=listen) == Findings([], [])
        directory.release()


def test_a_systemd_credential_is_not_reported_as_missing(tmp_path: Path) -> None:
    name = "/run/credentials/rafterd.service/password"
    assert not os.path.exists(name)
    assert found_in(tmp_path, client__requirepass_file=name) == Findings(
        [], [f"client.requirepass_file = {name}: exists only while the service runs"]
    )


@pytest.mark.skipif(os.geteuid() != 0, reason="root looks on behalf of others")
def test_root_accepts_a_key_for_the_group_of_a_service(tmp_path: Path, tls: Path) -> None:
    (tls / "node-1.key").chmod(0o640)
    assert found_in(tmp_path, **peer_files(tls)).problems == []
    (tls / "node-1.key").chmod(0o644)
    assert "is accessible to other users" in found_in(tmp_path, **peer_files(tls)).problems[0]
