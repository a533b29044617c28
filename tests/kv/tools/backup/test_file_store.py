"""The `FileStore` contract, on a local folder."""

import os
from pathlib import Path

import pytest

from rafter_kv.tools.backup.file_store import FileStore, file_store
from tests.kv.tools.backup.store_contract import (
    check_completion,
    check_fencing,
    check_listing,
    put,
)


@pytest.fixture
def store(tmp_path: Path) -> FileStore:
    return file_store(str(tmp_path))


def test_files_are_listed_by_name_and_only_those_of_one_folder(store: FileStore) -> None:
    check_listing(store)


def test_a_file_appears_when_it_is_complete(store: FileStore) -> None:
    check_completion(store)


def test_a_fenced_file_that_a_successor_has_removed_cannot_be_completed(store: FileStore) -> None:
    check_fencing(store)


def test_unfinished_files_are_listed_separately(store: FileStore, tmp_path: Path) -> None:
    put(store, "log/1")
    for name in ("log/1.partial", "log/2.partial"):
        (tmp_path / name).touch()
    assert [found.name for found in store.names("log/")] == ["log/1"]
    assert store.unfinished("log/") == ["log/1", "log/2"]
    for name in store.unfinished("log/"):
        store.remove_unfinished(name)
    assert os.listdir(tmp_path / "log") == ["1"]


def test_a_folder_that_is_missing_is_an_error_and_not_made(tmp_path: Path) -> None:
    store = file_store(str(tmp_path / "not mounted"))
    with pytest.raises(FileNotFoundError):
        store.names()
    for name in ("file", "log/file"):
        with pytest.raises(FileNotFoundError), store.write(name):
            pass
    assert os.listdir(tmp_path) == []
