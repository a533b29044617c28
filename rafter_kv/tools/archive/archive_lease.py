"""The right to write to an archive, which the cluster grants to one archiver at a time.

The storage enforces it. A writer starts each file as an unfinished one, records its handle with a
renewal, and only then completes the file. A successor removes the recorded file before it lists the
folder. So a file whose renewal preceded the takeover is in that list, or can never be completed.
"""

from __future__ import annotations

import errno
import os
import secrets
import socket
import threading
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import BinaryIO, Final, Literal, Self

import msgspec
from xxhash import xxh3_64_hexdigest

from rafter_kv.client.client import Client, unexpected_reply
from rafter_kv.client.connection import RafterError, ServerError, Unavailable
from rafter_kv.tools.archive.archive_folder import NAME_FILE, is_archive_name
from rafter_kv.tools.archive.archive_source import patiently
from rafter_kv.tools.archive.archive_table import (
    NEW_ARCHIVE,
    TEXT_LENGTH_MAX,
    LeaseRequest,
    process_of,
)
from rafter_kv.tools.archive.retention import remove_unfinished
from rafter_kv.tools.backup.file_store import Fence, FileStore, StoredFile, is_remote

STUCK_SECONDS: Final = 120.0
"""An archiver that hangs for this long, as on frozen storage, lets its lease expire."""


class NotHolder(Exception):
    """An archiver may not write: another has the lease, or its own has ended."""


class ArchiveLease:
    """A context manager that renews the lease in the background. Methods raise RafterError.

    If the cluster grants no lease, such as to a user without the permission,
    the archiver works without one.
    """

    def __init__(
        self,
        client: Client,
        spare_client: Client,
        store: FileStore,
        *,
        seconds: float,
        age_max_seconds: float,
        warn: Callable[[str], None],
    ) -> None:
        """`spare_client` is for the background. With `age_max_seconds` 0, that limit stays."""
        self.store: FileStore = _FencedStore(store, self)
        """The archive, which only the holder can change. Raises NotHolder."""
        self.last_file = ""
        """The handle of the last file that was allowed before this archiver got the lease."""
        self._client = client
        self._spare_client = spare_client
        self._unfenced = store
        self._location = _fitted(store.location)
        self._seconds = seconds
        self._age_max_seconds = age_max_seconds
        self._warn = warn
        self._has_warned = False
        self._holder = f"{_host()}:{os.getpid()}:{secrets.token_hex(4)}"
        self._may_replace = True
        # Empty while this archiver may not write. The token is 0 if there are no leases.
        self._name = ""
        self._token = 0
        self._files = 0
        self._renewed_seconds = 0.0
        self._stuck_seconds = 0.0
        self._lock = threading.RLock()
        self._is_closed = threading.Event()

    def __enter__(self) -> Self:
        threading.Thread(target=self._keep, name="lease", daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_closed.set()
        self.release()

    def acquire(self) -> None:
        """Become the only writer of the archive. Raises NotHolder and OSError."""
        name = name_of(self._unfenced)
        if name is None:
            self._take(NEW_ARCHIVE)
            remove_unfinished(self._unfenced, _is_name_file)
            if name_of(self._unfenced) is None:
                with self.store.write(NAME_FILE) as file:
                    file.write(b"%b\n" % secrets.token_hex(16).encode())
            self._end("forget")
            name = name_of(self._unfenced)
        if name is None:
            raise NotHolder("the folder is being emptied")
        self._take(name)

    def check_folder(self) -> None:
        """Make sure that the storage answers, and is still the archive. Raises as `acquire`."""
        name, own = name_of(self._unfenced), self._name
        if not own:
            raise NotHolder("the lease has ended")
        if name != own:
            if name is not None:
                self._end("forget")  # else the former name would stay, as a late archive
            raise NotHolder("the folder was emptied or replaced")

    def fence(self, unfinished: str) -> None:
        """Prove that a file may be completed, and record it for successors. Raises as `acquire`."""
        self.show_life()
        self._files += 1
        patiently(lambda: self._renew(self._client, unfinished=unfinished))
        if self._name != NEW_ARCHIVE:
            self.check_folder()  # under another name, it has another lease

    def renew(self, restorable_ms: int = 0, positions: dict[int, int] | None = None) -> None:
        """Prove that the lease is still held, and report progress. Raises NotHolder."""
        self.show_life()
        patiently(lambda: self._renew(self._client, restorable_ms, positions))

    def withdraw(self, fault: str) -> None:
        """Report that the last restore point is lost. Raises NotHolder."""
        patiently(lambda: self._renew(self._client, broken=_fitted(fault)))

    def confirm(self) -> None:
        """Like `renew`, but without a request while the lease is fresh."""
        self.show_life()
        if self._is_due or not self._name:
            self.renew()

    def show_life(self, pause_seconds: float = 0.0) -> None:
        """Record that the archiver is not stuck, and will be idle for some time."""
        self._stuck_seconds = time.monotonic() + pause_seconds + STUCK_SECONDS

    def release(self, fault: str = "") -> None:
        """Let another archiver take over at once, if the cluster answers. Raises nothing."""
        self._end("release", fault=_fitted(fault))

    def _take(self, name: str) -> None:
        try:
            token, unfinished = self._ask_for(name, "")
        except _Leased as leased:
            # Only once: containers may share a host name, and not see each other's processes.
            if not (self._may_replace and _has_ended(leased.holder)):
                raise
            self._may_replace = False
            token, unfinished = self._ask_for(name, leased.holder)
        with self._lock:
            self._name, self._token, self._renewed_seconds = name, token, time.monotonic()
        self.show_life()
        # Only the own kind: an archiver that is late to name the folder must not disturb it.
        is_own = _is_name_file if name == NEW_ARCHIVE else is_archive_name
        if is_own(unfinished):
            self._revoke(unfinished)
        self.last_file = unfinished

    def _revoke(self, handle: str) -> None:
        """Make sure that a predecessor cannot complete a file. Raises OSError."""
        name = handle.partition("?")[0]
        if "/" in name:
            return  # no archiver has recorded this
        if (name != handle) != is_remote(self._unfenced.location):
            return  # it is in another kind of storage, from which the archive may have been copied
        try:
            self._unfenced.remove_unfinished(handle)
        except FileNotFoundError:
            pass  # it is complete, or gone
        except OSError as error:
            if error.errno == errno.EHOSTUNREACH or not self._unfenced.has(name):
                reason = f"the unfinished file of an earlier archiver stays: {error.strerror}"
                raise OSError(error.errno, reason) from error

    def _ask_for(self, name: str, replaces: str) -> tuple[int, str]:
        """Return the token, and the handle of the last file of earlier holders."""
        request = LeaseRequest(
            "acquire",
            name,
            self._holder,
            replaces=replaces,
            location=self._location,
            lease_ms=round(self._seconds * 1000),
            age_max_ms=round(self._age_max_seconds * 1000),
        )
        try:
            reply = patiently(lambda: send_request(self._client, request))
        except ServerError as error:
            if not _lacks_leases(error):
                raise
            if not self._has_warned:
                self._has_warned = True
                self._warn(
                    "Warning: archiving without a lease, so run only one archiver for this "
                    "folder; the cluster neither monitors the archive nor keeps its log. A lease "
                    f"needs +rafter.node|archive ({error})"
                )
            return 0, ""
        match reply:
            case [int(token), bytes(unfinished)]:
                return token, unfinished.decode()
        raise unexpected_reply("a request for a lease", reply)

    def _renew(
        self,
        client: Client,
        restorable_ms: int = 0,
        positions: dict[int, int] | None = None,
        unfinished: str = "",
        broken: str | None = None,
    ) -> None:
        with self._lock:
            started_seconds = time.monotonic()
            request = LeaseRequest(
                "renew",
                self._name,
                self._holder,
                self._token,
                restorable_ms=restorable_ms,
                positions=positions,
                unfinished=unfinished,
                files=self._files if unfinished else 0,
                fault=broken or "",
                is_broken=broken is not None,
            )
            try:
                send_request(client, request)
            except ServerError as error:
                if error.code == "NOLEASE":
                    self._name = ""
                    raise NotHolder(
                        "the lease has ended" if self._token else "the cluster now grants leases"
                    ) from error
                if self._token or not _lacks_leases(error):
                    raise
            self._renewed_seconds = started_seconds

    def _end(self, action: Literal["release", "forget"], fault: str = "") -> None:
        with self._lock, suppress(RafterError, NotHolder):
            name, self._name = self._name, ""
            if name and self._token:
                request = LeaseRequest(action, name, self._holder, self._token, fault=fault)
                send_request(self._client, request)

    @property
    def _is_due(self) -> bool:
        return time.monotonic() - self._renewed_seconds > self._seconds * 0.4

    def _keep(self) -> None:
        while not self._is_closed.wait(self._seconds / 20):
            with self._lock, suppress(RafterError, NotHolder):
                is_held = self._name and self._token
                if is_held and self._is_due and time.monotonic() < self._stuck_seconds:
                    with self._spare_client:
                        self._renew(self._spare_client)


class _Leased(NotHolder):
    def __init__(self, holder: str) -> None:
        super().__init__(f"the archiver {process_of(holder)} is active")
        self.holder = holder


def send_request(client: Client, request: LeaseRequest) -> object:
    """Execute RAFTER.NODE ARCHIVE, and return its reply. Raises RafterError and NotHolder."""
    try:
        return client.call(b"RAFTER.NODE", b"ARCHIVE", msgspec.json.encode(request))
    except ServerError as error:
        if error.code == "LEASED":
            raise _Leased(error.message.partition(" ")[2]) from error
        if error.code == "BUSY":
            raise Unavailable(error.message) from error
        raise


def name_of(store: FileStore) -> str | None:
    """Return the name by which clusters know an archive, if it has one. Raises OSError."""
    if not store.has(NAME_FILE):
        return None
    with store.read(NAME_FILE) as file:
        return str(xxh3_64_hexdigest(file.read(1024)))[:12]


def _lacks_leases(error: ServerError) -> bool:
    return error.code in ("ERR", "NOPERM")


def _is_name_file(name: str) -> bool:
    return name.startswith(NAME_FILE)


def _host() -> str:
    return "".join(each for each in socket.gethostname() if "!" <= each <= "~")


def _has_ended(holder: str) -> bool:
    """Return whether a holder was a process of this machine that no longer exists."""
    host, _, pid = process_of(holder).rpartition(":")
    if host != _host() or not pid.isdecimal() or len(pid) > 9:
        return False
    try:
        os.kill(int(pid), 0)
    except OSError as error:
        return isinstance(error, ProcessLookupError)
    return int(pid) == os.getpid()  # as after the restart of a container


def _fitted(text: str) -> str:
    return text.encode(errors="replace").decode()[:TEXT_LENGTH_MAX]


class _FencedStore(FileStore):
    """A folder that changes only under a lease."""

    def __init__(self, store: FileStore, lease: ArchiveLease) -> None:
        self._store = store
        self._lease = lease

    @property
    def location(self) -> str:
        return self._store.location

    def names(self, prefix: str = "") -> list[StoredFile]:
        return self._store.names(prefix)

    def write(
        self, name: str, fence: Fence | None = None, expected_bytes: int = 0
    ) -> AbstractContextManager[BinaryIO]:
        assert fence is None, "the lease is the fence"
        return self._store.write(name, self._lease.fence, expected_bytes)

    def read(self, name: str) -> BinaryIO:
        self._lease.show_life()
        return self._store.read(name)

    def remove(self, name: str) -> None:
        """Remove a file. Retention removes nothing that a successor needs, so it may be late."""
        self._lease.confirm()
        self._store.remove(name)

    def unfinished(self, prefix: str = "") -> list[str]:
        return self._store.unfinished(prefix)

    def remove_unfinished(self, name: str) -> None:
        self._lease.confirm()
        self._store.remove_unfinished(name)
