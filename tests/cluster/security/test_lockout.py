"""An operator who has locked out all administrators needs the machine of a node."""

from functools import partial
from pathlib import Path

import pytest
import redis
from click.testing import CliRunner
from redis.backoff import NoBackoff
from redis.retry import Retry

from rafterd.cluster_settings import resets
from rafterd.main import main
from tests.cluster.kit import HOST, Node, running_cluster
from tests.support.waiting import wait_for

NO_RETRY = Retry(NoBackoff(), 0)


def permissions(node: Node, password: str) -> str | None:
    """Return the commands that `default` may run, or None if the password is refused."""
    with redis.Redis(HOST, node.client_port, password=password, retry=NO_RETRY) as client:
        try:
            return " ".join(client.acl_getuser("default")["categories"])
        except redis.AuthenticationError:
            return None


def reset(node: Node, effect: str) -> str:
    result = CliRunner().invoke(main, ["reset-default-user", "--config", str(node.config_path)])
    assert result.exit_code == 0, result.output
    assert f"may do everything {effect}." in result.output
    return result.output.split()[0]


def lock_out(node: Node, password: str) -> None:
    with redis.Redis(HOST, node.client_port, password=password) as client:
        client.execute_command("ACL SETUSER default off -@dangerous")
    assert permissions(node, password) is None


def test_a_reset_needs_no_quorum_reaches_all_nodes_and_is_never_repeated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    extra = {"client": 'requirepass = "first"'}
    with running_cluster(tmp_path, 2, groups=1, extra=extra) as cluster:
        one, two = cluster
        lock_out(one, "first")
        two.kill()
        monkeypatch.setattr(resets, "TAKE_SECONDS", 30.0)
        password = reset(one, "now")
        assert wait_for(partial(permissions, one, password)) == "+@all"
        two.start()
        two.wait_ready()
        assert wait_for(partial(permissions, two, password)) == "+@all"
        assert permissions(two, "first") == "+@all"

        lock_out(two, password)
        two.kill()
        monkeypatch.setattr(resets, "TAKE_SECONDS", 0.0)
        later = reset(two, "once the node runs")
        two.start()
        assert wait_for(partial(permissions, one, later)) == "+@all"
        assert permissions(one, password) is None

        lock_out(one, later)
        cluster.stop()
        cluster.start()
        assert not any(permissions(node, each) for node in cluster for each in (later, "first"))


def test_a_reset_in_the_wrong_directory_says_what_to_name(tmp_path: Path) -> None:
    result = CliRunner().invoke(main, ["reset-default-user", "--data-dir", str(tmp_path)])
    assert result.exit_code == 1
    assert "--config or --data-dir" in result.output
    assert not any(tmp_path.iterdir())
