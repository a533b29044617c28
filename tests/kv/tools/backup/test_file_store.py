"""The `FileStore` contract, on a local folder."""

import os
from contextlib import ExitStack
from pathlib import Path

import pytest

from rafter_kv.tools.backup.file_store import FileStore, StoredFile, file_store


@pytest.fixture
def store(tmp_path: Path) -> FileStore:
    return file_store(str(tmp_path))


def put(store: FileStore, *names: str) -> None:
    for name in names:
        with store.write(name) as file:
            file.write(name.encode())


def write_in_part(store: FileStore, name: str) -> None:
    with store.write(name) as file:
        file.write(b"another")
        raise KeyboardInterrupt


def test_files_are_listed_by_name_and_only_those_of_one_folder(store: FileStore) -> None:
    put(store, "log/b", "log/a10", "log/a9", "log/deep/a", "logs", "a")
    assert store.names() == [StoredFile("a", 1), StoredFile("logs", 4)]
    assert [found.name for found in store.names("log/")] == ["log/a10", "log/a9", "log/b"]
    assert [found.name for found in store.names("log/a")] == ["log/a10", "log/a9"]
    assert store.names("log/b") == [StoredFile("log/b", 5)]
    assert store.names("nowhere/") == []


def test_a_file_appears_when_it_is_complete(store: FileStore) -> None:
    with store.write("file") as file:
        file.write(b"a whole file")
        assert store.names() == []
    with store.read("file") as read:
        assert read.seek(-4, os.SEEK_END) == 8
        assert read.read() == b"file"
    with pytest.raises(KeyboardInterrupt):
        write_in_part(store, "file")
    with store.read("file") as read:
        assert read.read() == b"a whole file"
    assert store.unfinished() == []
    store.remove("file")
    assert store.names() == []
    with pytest.raises(FileNotFoundError):
        store.read("file")


def test_a_fenced_file_that_a_successor_has_removed_cannot_be_completed(store: FileStore) -> None:
    with ExitStack() as successor:

        def take_over(handle: str) -> None:
            store.remove_unfinished(handle)
            successor.enter_context(store.write("file", lambda _: None)).write(b"new")

        with pytest.raises(FileNotFoundError), store.write("file", take_over) as file:
            file.write(b"outdated")
        assert not store.has("file")
    with store.read("file") as read:
        assert read.read() == b"new"
    assert store.has("file")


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
