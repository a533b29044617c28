"""The default number of shards follows the tightest limit, and a node keeps the number it has."""

import resource
from pathlib import Path

import pytest

from rafter_storage.data_directory import DataDirectory
from rafter_storage.identity import Identity
from rafterd.config import default_shards
from rafterd.config.loading import load_config


@pytest.mark.parametrize(
    ("machine", "stored", "maxmemory", "expected"),
    [
        ((8, 16384, 1024), 0, "0", (8, "cores")),
        ((8, 0, resource.RLIM_INFINITY), 0, "0", (8, "cores")),
        ((192, 1 << 20, 65536), 0, "0", (64, "maximum")),
        ((64, 4096, 65536), 0, "50%", (16, "memory")),
        ((16, 128, 1024), 0, "0", (1, "memory")),
        ((32, 16384, 256), 0, "0", (16, "open files")),
        ((16, 512, 65536), 16, "0", (16, "previous start")),
        ((32, 4096, 65536), 32, "50%", (32, "previous start")),
        ((4, 16384, 1024), 16, "0", (4, "cores")),
        ((8, 16384, 1024), 2, "0", (8, "cores")),
        # A start that failed has stored its number too.
        ((64, 4096, 65536), 64, "50%", (16, "memory")),
        ((64, 512, 65536), 64, "0", (2, "memory")),
        ((64, 65536, 256), 64, "0", (16, "open files")),
    ],
)
def test_the_tightest_limit_decides_unless_the_node_can_run_as_before(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    machine: tuple[int, int, int],
    stored: int,
    maxmemory: str,
    expected: tuple[int, str],
) -> None:
    cores, memory_mib, open_files = machine
    monkeypatch.setattr(default_shards, "usable_cores", lambda _: cores)
    monkeypatch.setattr(default_shards, "available_bytes", lambda: memory_mib << 20)
    monkeypatch.setattr(resource, "getrlimit", lambda _: (64, open_files))
    if stored:
        directory = DataDirectory.acquire(tmp_path / "data")
        Identity(1, "rafter", 1, 1, groups=1, replication=1, shards=stored, layout=1).store(
            directory
        )
        directory.release()
    settings = {"node.data_dir": str(tmp_path / "data"), "node.maxmemory": maxmemory}
    node = load_config(overrides=settings).config.node
    assert (node.shards, default_shards.default_shards(node).limit) == expected
