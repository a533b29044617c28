"""A data directory and a log on disk, and the commands that read them."""

from pathlib import Path

from click.testing import CliRunner, Result

from rafterd.main import main


def run(*arguments: object) -> Result:
    return CliRunner().invoke(main, [str(argument) for argument in arguments], prog_name="rafterd")


def shard(node: Path, number: int) -> Path:
    return node / "shards-00001" / f"{number:05d}"


def snapshot_of(node: Path) -> Path:
    return node / "snapshots" / f"{1:020d}" / f"{4:016x}"
