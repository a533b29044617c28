"""The marks of replicas, on a disk that may lose what was not synced."""

from __future__ import annotations

from pathlib import Path

import pytest

from rafter_storage.errors import DataDirectoryError
from rafter_storage.replica_marks import ReplicaMark, ReplicaMarks


def test_a_mark_is_found_again_and_replaced(tmp_path: Path) -> None:
    marks = ReplicaMarks(tmp_path)
    assert marks.find(7) is None
    marks.store(7, ReplicaMark(3, is_gone=True))
    marks.store(8, ReplicaMark(4, is_gone=False))
    marks.store(7, ReplicaMark(9 << 16 | 3, is_gone=False))
    assert ReplicaMarks(tmp_path).find(7) == (9 << 16 | 3, False)
    assert ReplicaMarks(tmp_path).find(8) == (4, False)


@pytest.mark.parametrize("data", [b"", b"[]", b'{"format": 1}', b"\xff"])
def test_a_damaged_mark_is_never_treated_as_missing(tmp_path: Path, data: bytes) -> None:
    marks = ReplicaMarks(tmp_path)
    marks.store(7, ReplicaMark(3, is_gone=True))
    path = tmp_path / "replicas" / "7"
    path.write_bytes(path.read_bytes().replace(b"true", b"false"))
    with pytest.raises(DataDirectoryError, match="is damaged"):
        marks.find(7)
    path.write_bytes(data)
    with pytest.raises(DataDirectoryError, match=f"{path} is damaged"):
        marks.find(7)
