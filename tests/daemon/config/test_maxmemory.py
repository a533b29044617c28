"""Shares of the memory: of the machine, and of the cgroups of both versions."""

import os
from pathlib import Path

import pytest

from rafterd.config.loading import load_config
from rafterd.config.maxmemory import MaxmemoryError, available_bytes, with_maxmemory
from rafterd.config.schema import SHARD_BYTES

MACHINE_BYTES = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


@pytest.mark.parametrize(
    ("lines", "limits", "expected"),
    [
        ("0::/a/b", {}, MACHINE_BYTES),
        ("0::/a/b", {"a/b/memory.max": "max\n"}, MACHINE_BYTES),
        ("0::/a/b", {"a/b/memory.max": "9000000\n", "a/memory.max": "8000000\n"}, 8_000_000),
        ("0::/a", {"a/memory.max": "9000000\n", "a/memory.high": "5000000\n"}, 5_000_000),
        ("0::/a", {"a/memory.max": "9000000\n", "a/memory.high": "max\n"}, 9_000_000),
        # A container sees its own cgroup at the top, and the path of the host.
        ("0::/host/path", {"memory.max": "7000000\n"}, 7_000_000),
        (
            "4:cpu,memory:/a\n0::/",
            {
                "memory/a/memory.limit_in_bytes": "6000000\n",
                "memory/memory.limit_in_bytes": "9" * 19,
            },
            6_000_000,
        ),
        ("5:cpu:/a", {"a/memory.max": "1\n"}, MACHINE_BYTES),
    ],
)
def test_the_least_of_all_limits_counts(
    tmp_path: Path, lines: str, limits: dict[str, str], expected: int
) -> None:
    own = tmp_path / "own"
    own.write_text(lines + "\n")
    for name, text in limits.items():
        path = tmp_path / "cgroup" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    assert available_bytes(own, tmp_path / "cgroup") == expected


def test_without_cgroups_the_machine_counts(tmp_path: Path) -> None:
    assert available_bytes(tmp_path / "none", tmp_path) == MACHINE_BYTES


def test_a_percentage_excludes_the_memory_of_the_processes() -> None:
    config = load_config(overrides={"node.maxmemory": "50%", "node.shards": "3"}).config
    expected = (available_bytes() - 3 * SHARD_BYTES) // 2
    assert with_maxmemory(config).node.maxmemory_bytes == expected


def test_a_percentage_is_refused_if_no_memory_is_left(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("rafterd.config.maxmemory.available_bytes", lambda: 2 * SHARD_BYTES)
    config = load_config(overrides={"node.maxmemory": "50%", "node.shards": "2"}).config
    with pytest.raises(
        MaxmemoryError, match="there are 128 MiB of memory, and 2 shards need 64 MiB"
    ):
        with_maxmemory(config)


def test_a_size_stays_as_it_is() -> None:
    config = load_config(overrides={"node.maxmemory": "3gb"}).config
    assert with_maxmemory(config) is config
