"""What a stream remembers for XADD IDMP, XCFGSET and XNACK goes wherever the stream goes."""

from pathlib import Path
from typing import Any

import pytest

from rafter_kv.tools.backup.backup_file import FORMAT, BackupReader
from tests.cluster.backups import Archive, cli
from tests.cluster.kit import running_cluster
from tests.cluster.workload import connect

LENGTHS = {"{a}small": 10, "{b}large": 1500}
"""A large stream is restored by commands, a small one by RESTORE."""


def fill(run: Any, key: str, length: int) -> None:
    script = "for at = 1, ARGV[1] do redis.call('XADD', KEYS[1], at .. '-1', 'f', ARGV[2]) end"
    run("EVAL", script, 1, key, length, "x" * 3000)
    for line in (
        "XGROUP CREATE {} g 0",
        "XCFGSET {} IDMP-DURATION 9000 IDMP-MAXSIZE 7",
        "XREADGROUP GROUP g c COUNT 6 STREAMS {} >",
        "XNACK {} g FAIL IDS 3 4-1 2-1 5-1",
        "XNACK {} g FATAL IDS 1 3-1",
        "XDEL {} 5-1",
    ):
        run(*line.format(key).split())
    run("XDEL", key, run("XADD", key, "IDMP", "p", "deleted", "*", "f", "v"))


def observed(run: Any, key: str) -> list[Any]:
    """Return what shows the state of a stream. This changes it."""
    info = run("XINFO", "STREAM", key)
    settings = [info[info.index(name) + 1] for name in (b"idmp-duration", b"idmp-maxsize")]
    pending = [(each[0], each[1], each[3]) for each in run("XPENDING", key, "g", "-", "+", 10)]
    consumers = [each[1] for each in run("XINFO", "CONSUMERS", key, "g")]
    claimed = run(*f"XREADGROUP GROUP g d COUNT 3 CLAIM 9000000 STREAMS {key} >".split())
    repeated = [run("XADD", key, "IDMP", "p", name, "*", "f", "v") for name in ("deleted", "kept")]
    order = [entry[0] for entry in claimed[0][1]]
    return [settings, pending, consumers, order, repeated, run("XLEN", key)]


@pytest.mark.long
def test_the_state_survives_migration_backup_archive_export_and_dump(tmp_path: Path) -> None:
    backup, exported = tmp_path / "backup", tmp_path / "dump.rdb"
    with running_cluster(tmp_path / "nodes", 1, groups=2) as cluster:
        client: Any = connect(cluster[1].client_port, seconds=60)
        client.response_callbacks = {}
        archive, run = Archive(cluster, tmp_path), client.execute_command

        def succeed(*arguments: str) -> None:
            done = cli(cluster, *arguments)
            assert done.returncode == 0, done.stderr

        with client:
            with archive.service():
                for key, length in LENGTHS.items():
                    fill(run, key, length)
                archive.moment(client)
                for key in LENGTHS:
                    run("XADD", key, "IDMP", "p", "kept", "*", "f", "v")
                    run("COPY", key, key + "copy")
                moment = archive.moment(client)
            succeed("backup", str(backup))
            succeed("export", str(exported))
            with backup.open("rb") as file:
                assert BackupReader(file).header.format == FORMAT
            payloads = {key: run("DUMP", key) for key in LENGTHS}
            expected = [observed(run, key + "copy") for key in LENGTHS]
            assert expected[0][0] == [9000, 7]
            assert (expected[0][3], expected[0][5]) == ([b"4-1", b"2-1", b"3-1"], 10)
            ways = {
                "migration": lambda: succeed("reshard", "1"),
                "backup": lambda: succeed("restore", str(backup)),
                "archive": lambda: archive.restore(cluster, moment),
                "export": lambda: succeed("import", str(exported)),
                "dump": lambda: [run("RESTORE", key, 0, data) for key, data in payloads.items()],
            }
            for name, carry in ways.items():
                carry()
                assert [observed(run, key) for key in LENGTHS] == expected, name
                run("FLUSHALL")
