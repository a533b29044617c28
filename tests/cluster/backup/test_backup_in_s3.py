"""The recipes of docs/guides/backup.md for S3, run as they stand there."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.backups import cli
from tests.cluster.kit import running_cluster
from tests.cluster.manual import ROOT, example, run_shell
from tests.cluster.workload import connect
from tests.support.s3_server import OWNER, needs_s3, s3_environment, s3_server

needs_s3()

UNIT = ROOT / "deploy" / "rafter-backup.service"


def settings_of(unit: str) -> str:
    """Return shell assignments for a systemd unit's environment."""
    return "".join(
        f"export {line}\n" for line in re.findall("^Environment=(.+)$", unit, re.MULTILINE)
    )


@pytest.mark.long
def test_manual_and_nightly_backups_to_s3_can_be_restored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "s3").mkdir()
    with s3_server(tmp_path / "s3") as port, running_cluster(tmp_path, 1) as cluster:
        for name, value in s3_environment(port).items():
            monkeypatch.setenv(name, value)
        monkeypatch.setenv("RAFTERCLI_ENDPOINTS", cluster.endpoints)
        client: Any = connect(cluster[1].client_port)
        client.set("key", "value")

        def of_here(text: str) -> str:
            own = {"127.0.0.1:8333": f"127.0.0.1:{port}", "=backup ": f"={OWNER[0]} "}
            for old, new in {**own, "its-secret": OWNER[1]}.items():
                text = text.replace(old, new)
            return text

        take, verify, restore = of_here(example("backup", "export AWS")).splitlines()[-3:]
        exported = of_here(example("backup", "export AWS")).partition("rafter-cli")[0]
        taken = run_shell(f"{exported}\n{take}\n{verify}", tmp_path)
        assert "\nsound: 1 keys of " in taken
        client.flushall()
        assert run_shell(f"{exported}\n{restore}", tmp_path).startswith("1 keys of ")
        assert client.get("key") == b"value"

        cli(cluster, "archive", "--once", "s3://backups/archive")
        client.flushall()
        restored = cli(cluster, "restore", "s3://backups/archive")
        assert restored.stdout.startswith(b"1 keys of "), restored.stderr
        assert client.get("key") == b"value"

        unit = UNIT.read_text(encoding="utf-8")
        (command,) = re.findall("^ExecStart=/opt/rafter/bin/(.+)$", unit, re.MULTILINE)
        drop_in = example("backup", "[Service]\nEnvironment")
        nightly = settings_of(unit) + settings_of(of_here(drop_in))
        monkeypatch.delenv("AWS_ENDPOINT_URL")
        here = f"export RAFTERCLI_ENDPOINTS={cluster.endpoints}"
        assert run_shell(f"{nightly}{here}\n{command}", tmp_path).startswith("1 keys of ")
        client.close()
