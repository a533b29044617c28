"""The steps of docs/guides/backup.md restore a backup and a point in time, as they stand there."""

import re
from pathlib import Path

import pytest
import redis

from tests.cluster.kit import Cluster, running_cluster
from tests.cluster.manual import example, run_shell


@pytest.mark.long
def test_a_backup_and_an_archive_are_restored_step_by_step(tmp_path: Path) -> None:
    def run(cluster: Cluster, *steps: str) -> str:
        script = "".join((f"export RAFTERCLI_ENDPOINTS={cluster.endpoints}\n", *steps))
        return run_shell(script, tmp_path)

    def step(beginning: str) -> str:
        return example("backup", beginning)

    create, archive = step("mkdir").splitlines(keepends=True)
    archive = archive.replace("--keep", "--once --keep")
    with (
        running_cluster(tmp_path / "old", 1) as old,
        redis.Redis(port=old[1].client_port) as client,
    ):
        client.mset({"user:1": "Ada", "other": "early"})
        client.execute_command("ACL SETUSER app on >secret +get ~*")
        taken = run(old, step("rafter-cli backup monday"), step("rafter-cli backup verify"))
        assert "\nsound: 2 keys" in taken
        assert run(old, step("rafter-cli backup drill")).startswith("passed: 2 keys")
        client.delete("user:1", "other")
        run(old, step("rafter-cli restore --match"))
        assert client.keys() == [b"user:1"]
        client.set("other", "late")
        assert "restorable up to" in run(old, create, archive, step("rafter-cli status"))
        client.flushall()
        verify = step("$ rafter-cli backup verify").splitlines()[0].removeprefix("$ ")
        (time,) = re.findall(r"FLUSHALL .* --to ('.+')", run(old, archive, verify))
    to_that_time = re.sub("'.+'", time, step("rafter-cli restore --users --settings archive"))
    with running_cluster(tmp_path / "new", 1) as new:
        port = new[1].client_port
        restore = step("rafter-cli restore --users --settings monday")
        run(new, step("until"), restore, step("rafter-cli health"))
        with redis.Redis(port=port, username="app", password="secret") as app:
            assert app.get("other") == b"early"
        with redis.Redis(port=port) as client:
            client.flushall()
            run(new, to_that_time, step("rafter-cli archive --take-over"), archive)
            assert client.mget("user:1", "other") == [b"Ada", b"late"]
