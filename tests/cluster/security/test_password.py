"""A password is required, accepted and never disclosed."""

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.cluster import RedisCluster
from redis.retry import Retry

from tests.cluster.kit import HOST, Cluster, running_cluster
from tests.cluster.modes import CLUSTER_MODE
from tests.support import warm

SECRET = "open-s3same"
NO_RETRY = Retry(NoBackoff(), 0)


@pytest.fixture(scope="module")
def guarded(module_path: Path) -> Iterator[Cluster]:
    """Run three nodes; one has the password in its configuration, the others in a file."""
    file = module_path / "password"
    file.write_text(f"{SECRET}\n")
    file.chmod(0o600)
    from_file = {"client": f'requirepass_file = "{file}"'}
    with running_cluster(
        module_path,
        shards=2,
        extra=CLUSTER_MODE,
        extra_of_node={1: {"client": f'requirepass = "{SECRET}"'}, 2: from_file, 3: from_file},
    ) as cluster:
        yield cluster


def test_clients_get_in_with_the_password_at_every_node(guarded: Cluster) -> None:
    for node in guarded:
        with redis.Redis.from_url(f"redis://:{SECRET}@{node.endpoint}/0") as client:
            # Keys of all groups: shards and nodes pass on what a client that logged in asked for.
            for number in range(20):
                assert client.set(f"key:{number}", number)
            assert client.mget([f"key:{number}" for number in range(20)])[19] == b"19"
    with RedisCluster(HOST, guarded[1].client_port, password=SECRET) as everywhere:
        assert everywhere.get("key:7") == b"7"


def test_clients_without_the_password_are_refused(guarded: Cluster) -> None:
    for node in guarded:
        for password in (None, "wrong"):
            client = redis.Redis(port=node.client_port, password=password, retry=NO_RETRY)
            with client, pytest.raises(redis.AuthenticationError):
                client.get("key:1")


def test_redis_cli_and_rafter_cli_take_it_from_the_environment(guarded: Cluster) -> None:
    environment = {**os.environ, "REDISCLI_AUTH": SECRET, "RAFTERCLI_PASSWORD": SECRET}
    program = shutil.which("redis-cli")
    if program is not None:
        port = str(guarded[2].client_port)
        command = [program, "-p", port, "set", "from", "redis-cli"]
        done = subprocess.run(command, env=environment, capture_output=True, check=True, timeout=30)
        assert done.stdout == b"OK\n"
    for arguments, variables, code in (
        (("status",), environment, 0),
        (("status",), dict(os.environ), 1),
        (("--endpoints", f"redis://:{SECRET}@{guarded[3].endpoint}", "status"), os.environ, 0),
    ):
        variables = {"RAFTERCLI_ENDPOINTS": guarded.endpoints, **variables}
        done = warm.run("rafter_kv.cli", *arguments, environment=variables, timeout=30)
        assert done.returncode == code, done.stderr


def test_the_password_appears_in_no_log_metric_or_reply(guarded: Cluster) -> None:
    for node in guarded:
        with redis.Redis(port=node.client_port, password=SECRET) as client:
            answers = [client.info("everything"), client.config_get("*"), client.client_list()]
        stranger = redis.Redis(port=node.client_port, password="wrong", retry=NO_RETRY)
        with stranger, pytest.raises(redis.AuthenticationError):
            stranger.ping()
        assert re.search(f'event="wrong password" .* client={HOST}', node.log())
        assert SECRET not in f"{answers} {node.log()} {node.http('/metrics')}"


def test_a_file_that_others_can_read_keeps_the_node_from_starting(tmp_path: Path) -> None:
    file = tmp_path / "password"
    file.write_text(SECRET)
    file.chmod(0o644)
    cluster = Cluster(tmp_path, 1, extra={"client": f'requirepass_file = "{file}"'})
    node = cluster[1]
    node.start()
    assert node.process is not None
    assert node.process.wait(30) == 1
    assert "is accessible to other users" in node.log()
    assert SECRET not in node.log()
