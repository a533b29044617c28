"""The first `make run`, with a real server and a build that waits for the test."""

import subprocess
import sys
from contextlib import contextmanager

from tests.cluster.kit import Cluster, is_alive
from tests.compiling.project import ROOT
from tests.support.raw_client import RawClient
from tests.support.waiting import DEADLINE_SECONDS, wait_for


@contextmanager
def first_run(directory):
    """The build copies the file `result` to the version that `rafterd` reports."""
    node = Cluster(directory, 1, groups=1)[1]
    rafterd, build = directory / "rafterd", directory / "build"
    rafterd.write_text(
        f'#!/bin/sh\n[ "$1" != --version ] || exec cat {directory}/version\n'
        f'exec {sys.executable} -m rafterd "$@"\n'
    )
    build.write_text(
        f"#!/bin/sh\ncd {directory}\necho $$ > pid.new; mv pid.new pid\n"
        "until [ -s result ]; do sleep 0.05; done\ncp result version\n"
    )
    for script in rafterd, build:
        script.chmod(0o700)
    command = [sys.executable, "-m", "compiling.first_run", directory / "log", build, rafterd]
    with node.log_path.open("wb") as log:
        process = subprocess.Popen(
            [*command, "--banner", "--config", node.config_path], cwd=ROOT, stdout=log, stderr=log
        )
    try:
        wait_for((directory / "pid").exists, "the build has begun", 120)
        yield node, process
    finally:
        process.terminate()
        process.wait(DEADLINE_SECONDS)


def starts(node):
    return node.log_path.read_text().count("Ctrl-C stops it")


def test_the_server_restarts_with_its_data_once_the_last_client_has_left(tmp_path):
    with first_run(tmp_path) as (node, process):
        with RawClient(node.client_port) as client:
            assert client.command(b"INCR", b"count") == b":1\r\n"
            wait_for(lambda: node.metric("rafter_clients") == 1)
            (tmp_path / "result").write_text("compiled\n")
            wait_for(lambda: "as soon as no client" in node.log_path.read_text())
            assert client.command(b"BLPOP", b"nothing", b"1.5") == b"*-1\r\n"
            assert starts(node) == 1
        wait_for(lambda: starts(node) == 2, "the server has restarted", 120)
        with RawClient(node.client_port) as client:
            assert client.command(b"INCR", b"count") == b":2\r\n"
    assert process.returncode == 0


def test_stopping_the_server_ends_the_build(tmp_path):
    with first_run(tmp_path) as (node, process):
        build = int((tmp_path / "pid").read_text())
    assert process.returncode == 0
    assert not is_alive(build)
    assert "the next run resumes it" in node.log_path.read_text()


def test_after_a_failed_build_the_server_keeps_running(tmp_path):
    with first_run(tmp_path) as (node, _):
        (tmp_path / "result").write_text("interpreted: no compiler\n")
        wait_for(lambda: "stays interpreted" in node.log_path.read_text())
        with RawClient(node.client_port) as client:
            assert client.command(b"PING") == b"+PONG\r\n"
        assert starts(node) == 1
