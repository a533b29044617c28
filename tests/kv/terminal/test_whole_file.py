import os
from itertools import pairwise
from pathlib import Path

import pytest

from rafter_kv.terminal.whole_file import written_whole


def test_a_file_has_its_name_only_when_it_is_whole(tmp_path: Path) -> None:
    path, temporary = tmp_path / "file", tmp_path / "temporary"
    path.write_bytes(b"old")
    temporary.write_bytes(b"left by a process that was killed")
    with written_whole(str(path), str(temporary)) as file:
        file.write(b"new")
        assert path.read_bytes() == b"old"
    assert path.read_bytes() == b"new"
    assert path.stat().st_mode & 0o777 == 0o600
    assert os.listdir(tmp_path) == ["file"]


def test_a_file_stays_as_it_was_if_writing_fails(tmp_path: Path) -> None:
    path, temporary = tmp_path / "file", tmp_path / "temporary"
    path.write_bytes(b"old")

    def write_in_part() -> None:
        with written_whole(str(path), str(temporary)) as file:
            file.write(b"new")
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        write_in_part()
    assert path.read_bytes() == b"old"
    assert os.listdir(tmp_path) == ["file"]


def test_a_large_file_leaves_little_to_be_synced_at_its_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sizes = [0]
    sync = os.fdatasync

    def counted(descriptor: int) -> None:
        sizes.append(os.fstat(descriptor).st_size)
        sync(descriptor)

    monkeypatch.setattr(os, "fdatasync", counted)
    with written_whole(str(tmp_path / "file"), str(tmp_path / "temporary")) as file:
        for _ in range(20):
            file.write(bytes(1 << 20))
    sizes.append((tmp_path / "file").stat().st_size)
    assert max(after - before for before, after in pairwise(sizes)) <= 5 << 20
