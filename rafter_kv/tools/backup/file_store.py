"""Local and remote folders for backups."""

from __future__ import annotations

import errno
import os
import secrets
import socket
import stat
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import TYPE_CHECKING, BinaryIO, Final, NamedTuple, TypeAlias

from rafter_kv.terminal.whole_file import sync_directory, written_whole

if TYPE_CHECKING:
    from rafter_kv.tools.backup.s3_bucket import Bucket

_PARTIAL: Final = ".partial"
_S3: Final = "s3://"
_UPLOAD: Final = "?uploadId="

Fence: TypeAlias = Callable[[str], None]
"""Takes the handle of an unfinished file, and raises if it must not be completed."""


class StoredFile(NamedTuple):
    """A file of a `FileStore`."""

    name: str
    size_bytes: int


class FileStore(ABC):
    """A folder.

    Names may contain subfolders (`first/second/file`), which are created as needed. The store's own
    folder must exist. Methods and opened files block, and raise OSError with the cause in
    `strerror`.
    """

    @property
    @abstractmethod
    def location(self) -> str:
        """Where it is, including the machine or endpoint."""

    @abstractmethod
    def names(self, prefix: str = "") -> list[StoredFile]:
        """Return the complete files whose names begin with `prefix`, sorted by name.

        It does not recurse: `first/` lists the files directly in `first`.
        """

    def has(self, name: str) -> bool:
        """Return whether a file exists. A missing folder is an error."""
        try:
            self.read(name).close()
        except (FileNotFoundError, PermissionError):  # S3 may deny access to a missing object
            return any(file.name == name for file in self.names(name))
        return True

    @abstractmethod
    def write(
        self, name: str, fence: Fence | None = None, expected_bytes: int = 0
    ) -> AbstractContextManager[BinaryIO]:
        """Open a file for sequential writing.

        When the block ends, it durably replaces any older file. If the block raises, nothing
        changes. A killed process may leave an unfinished file.

        `fence` is called after the block, with a handle that begins with `name`. Once any process
        has passed that to `remove_unfinished`, the file cannot be completed. With a fence, the
        name must be unused: storage that cannot promise the former may raise FileExistsError.

        `expected_bytes` is a rough size, without which S3 takes at most 312 GiB.
        """

    @abstractmethod
    def read(self, name: str) -> BinaryIO:
        """Open a file, which can seek. The caller closes it."""

    @abstractmethod
    def remove(self, name: str) -> None:
        """Remove a file."""

    @abstractmethod
    def unfinished(self, prefix: str = "") -> list[str]:
        """Return the names of files that are being written, or were when a process was killed.

        Which ones, and their order: as with `names`.
        """

    @abstractmethod
    def remove_unfinished(self, name: str) -> None:
        """Remove an unfinished file, by name or handle. A complete file of that name stays."""


class LocalFolder(FileStore):
    """A directory. An unfinished file is called `NAME.partial`."""

    def __init__(self, path: str) -> None:
        self._path = path

    @property
    def location(self) -> str:
        return f"{socket.gethostname()}:{os.path.abspath(self._path)}"

    def names(self, prefix: str = "") -> list[StoredFile]:
        return [found for found in self._list(prefix) if not found.name.endswith(_PARTIAL)]

    @contextmanager
    def write(
        self, name: str, fence: Fence | None = None, expected_bytes: int = 0
    ) -> Iterator[BinaryIO]:
        """See `FileStore`. A symbolic link stays, and its target is replaced."""
        del expected_bytes
        self._make_folders(name)
        path = os.path.realpath(self._path_of(name))
        # A former writer of the same name must not touch this one's file.
        own = "" if fence is None else f".{secrets.token_hex(4)}"
        with written_whole(path, path + own + _PARTIAL) as file:
            yield file
            if fence is not None:
                fence(name + own)

    def read(self, name: str) -> BinaryIO:
        return open(self._path_of(name), "rb")

    def remove(self, name: str) -> None:
        os.unlink(self._path_of(name))

    def unfinished(self, prefix: str = "") -> list[str]:
        names = (found.name for found in self._list(prefix))
        return [name.removesuffix(_PARTIAL) for name in names if name.endswith(_PARTIAL)]

    def remove_unfinished(self, name: str) -> None:
        os.unlink(self._path_of(name) + _PARTIAL)

    def _path_of(self, name: str) -> str:
        return os.path.join(self._path, name)

    def _list(self, prefix: str) -> list[StoredFile]:
        folder, slash, start = prefix.rpartition("/")
        path = self._path_of(folder) or "."
        if folder and not os.path.isdir(path) and os.path.isdir(self._path or "."):
            return []
        found = []
        for name in os.listdir(path):
            if name.startswith(start):
                with suppress(FileNotFoundError):  # it was removed meanwhile
                    status = os.stat(os.path.join(path, name))
                    if stat.S_ISREG(status.st_mode):
                        found.append(StoredFile(folder + slash + name, status.st_size))
        return sorted(found)

    def _make_folders(self, name: str) -> None:
        """Durably create the parent folders of a name."""
        path = self._path
        for folder in name.split("/")[:-1]:
            above, path = path, os.path.join(path, folder)
            with suppress(FileExistsError):
                os.mkdir(path, 0o700)
            sync_directory(above)


class S3Folder(FileStore):
    """The objects of a bucket whose keys begin with a prefix and a slash.

    An unfinished upload is invisible, but takes space until it is removed.
    """

    def __init__(self, bucket: Bucket, prefix: str) -> None:
        self._bucket = bucket
        self._prefix = prefix.rstrip("/") + "/" if prefix else ""

    @property
    def location(self) -> str:
        return f"{_S3}{self._bucket.name}/{self._prefix.rstrip('/')} at {self._bucket.host}"

    def names(self, prefix: str = "") -> list[StoredFile]:
        return sorted(
            StoredFile(key.removeprefix(self._prefix), size_bytes)
            for key, size_bytes in self._bucket.objects(self._prefix + prefix)
        )

    def has_folder(self, name: str) -> bool:
        """Return whether a name is a non-empty folder and not an object.

        This needs permission to list objects.
        """
        key = self._prefix + name
        try:
            first, _ = next(self._bucket.objects(key), ("", 0))
            return first != key and next(self._bucket.objects(f"{key}/"), None) is not None
        except PermissionError:
            return False

    def write(
        self, name: str, fence: Fence | None = None, expected_bytes: int = 0
    ) -> AbstractContextManager[BinaryIO]:
        if fence is None:
            return self._bucket.upload(self._prefix + name, None, expected_bytes)
        return self._bucket.upload(
            self._prefix + name, lambda id_: fence(name + _UPLOAD + id_), expected_bytes
        )

    def read(self, name: str) -> BinaryIO:
        return self._bucket.download(self._prefix + name)

    def remove(self, name: str) -> None:
        """See `FileStore`. A missing file is not an error."""
        self._bucket.remove(self._prefix + name)

    def unfinished(self, prefix: str = "") -> list[str]:
        keys = {key for key, _ in self._bucket.unfinished(self._prefix + prefix)}
        return sorted(key.removeprefix(self._prefix) for key in keys)

    def remove_unfinished(self, name: str) -> None:
        """See `FileStore`. A handle needs no permission to list uploads."""
        name, _, upload = name.partition(_UPLOAD)
        if upload:
            self._bucket.abort(self._prefix + name, upload)
            return
        for key, upload in self._bucket.unfinished(self._prefix + name):
            if key == self._prefix + name:
                self._bucket.abort(key, upload)


def file_store(location: str) -> FileStore:
    """Return the folder at a path, or at an address such as `s3://bucket/prefix`."""
    return _s3_folder(location) if is_remote(location) else LocalFolder(location)


def _s3_folder(address: str) -> S3Folder:
    try:
        from rafter_kv.tools.backup.s3_bucket import Bucket
    except ModuleNotFoundError as error:
        needed = (
            f"S3 addresses need the package {error.name}. "
            "In a clone of rafter's repository, run: pip install '.[server,s3]'"
        )
        raise OSError(errno.ENOSYS, needed) from error
    bucket, _, prefix = address[len(_S3) :].partition("/")
    return S3Folder(Bucket(bucket), prefix)


def is_remote(location: str) -> bool:
    """Return whether a location is a URL and not a local path."""
    return location[: len(_S3)].lower() == _S3


def is_folder(location: str) -> bool:
    """Return whether there is a folder, and no file of this name. Raises OSError."""
    if not is_remote(location):
        return os.path.isdir(location)
    folder, name = split_location(location)
    return not name or _s3_folder(folder).has_folder(name)


def split_location(location: str) -> tuple[str, str]:
    """Return the folder of a file, for `file_store`, and the name in there.

    The name is empty if `location` can only be a folder.
    """
    if not is_remote(location):
        return os.path.split(location)
    bucket, _, key = location[len(_S3) :].partition("/")
    prefix, _, name = key.rpartition("/")
    return f"{_S3}{bucket}/{prefix}", name
