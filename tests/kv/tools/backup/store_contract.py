"""Checks that every `FileStore` must pass."""

from __future__ import annotations

import os
from contextlib import ExitStack

import pytest

from rafter_kv.tools.backup.file_store import FileStore, StoredFile


def put(store: FileStore, *names: str) -> None:
    for name in names:
        with store.write(name) as file:
            file.write(name.encode())


def write_in_part(store: FileStore, name: str) -> None:
    with store.write(name) as file:
        file.write(b"another")
        raise KeyboardInterrupt


def check_listing(store: FileStore) -> None:
    put(store, "log/b", "log/a10", "log/a9", "log/deep/a", "logs", "a")
    assert store.names() == [StoredFile("a", 1), StoredFile("logs", 4)]
    assert [found.name for found in store.names("log/")] == ["log/a10", "log/a9", "log/b"]
    assert [found.name for found in store.names("log/a")] == ["log/a10", "log/a9"]
    assert store.names("log/b") == [StoredFile("log/b", 5)]
    assert store.names("nowhere/") == []


def check_completion(store: FileStore) -> None:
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


def check_fencing(store: FileStore) -> None:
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
