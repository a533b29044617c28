"""Keeps other clients out of a cluster for as long as a restore is unfinished."""

from __future__ import annotations

import time
from collections.abc import Callable
from hashlib import sha256
from secrets import token_hex
from typing import Final, Self

import msgspec

from rafter_kv.client.client import Client, unexpected_reply
from rafter_kv.client.connection import ServerError
from rafter_kv.replica_placement.quorum_risks import listed
from rafter_kv.terminal.printing import complain, printable
from rafter_kv.tools.backup.restore_mark import LOST, MarkRequest, Restore
from rafter_kv.tools.cli.opened_files import fail
from rafter_kv.tools.importing.exact_writer import patiently
from rafter_kv.version import CLIENT_NAME

_PAUSE_SECONDS: Final = 0.05
_OR_SERVE: Final = "or keep clients away yourself and add --keep-serving; no key was written"


class RestoreGuard:
    """Sets and removes the mark of one restore. Methods raise RafterError, or exit.

    As a context manager, it tells the operator if a failure leaves the mark in place.
    """

    def __init__(
        self,
        connect: Callable[[int], Client],
        moment_ms: int,
        replaces: bool,
        pattern: bytes | None,
    ) -> None:
        self._connect = connect
        digest = "" if pattern is None else sha256(pattern).hexdigest()
        self._restore = Restore(moment_ms, replaces, digest)
        self._owner = token_hex(16)
        self._is_marked = False

    def connect(self, database: int) -> Client:
        """Return a client that works only while this restore owns the mark, or nobody has one."""
        client = self._connect(database)
        if self._is_marked:
            client.claim = _command(MarkRequest("show", owner=self._owner))
        else:
            client.name = CLIENT_NAME
        return client

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, *_: object) -> None:
        if error is not None and self._is_marked and str(error) != LOST:
            complain(f"Clients get -LOADING: {self._restore.description}")

    def begin(self, seconds: float, *, keeps_serving: bool) -> None:
        """Return once every node refuses other clients, unless the cluster `keeps_serving`.

        It waits for them for `seconds`. In any case, the restore must complete an unfinished one,
        if there is any.
        """
        with self._connect(0) as client:
            try:
                if not keeps_serving or _send(client, MarkRequest("show")):
                    self._mark(client, seconds * (not keeps_serving))
            except ServerError as error:
                if error.code == "NOPERM" and not keeps_serving:
                    fail(f"{printable(str(error))}. Grant +rafter.node|restore, {_OR_SERVE}")
                if error.code not in ("ERR", "NOPERM") or not keeps_serving:
                    raise

    def _mark(self, client: Client, seconds: float) -> None:
        """Set the mark, and wait for all nodes unless `seconds` is 0."""
        end = time.monotonic() + seconds
        request = MarkRequest("begin", self._restore, self._owner)
        while (nodes := _send(client, request)) and seconds:
            if not isinstance(nodes, list):
                raise unexpected_reply("RAFTER.NODE RESTORE", nodes)
            if time.monotonic() > end:
                self._is_marked = bool(_send(client, MarkRequest("show")))
                with self:
                    fail(
                        f"node {listed(nodes)} does not answer, and could serve an unfinished "
                        f"restore later. Start, replace or remove it, {_OR_SERVE}"
                    )
            time.sleep(_PAUSE_SECONDS)
        self._is_marked = True

    def finish(self) -> None:
        """Let other clients in again. It fails if another command has removed the mark."""
        if self._is_marked:
            with self._connect(0) as client:
                if not _send(client, MarkRequest("show", owner=self._owner)):
                    raise ServerError(LOST)  # a node of 0.9.0 only counts the marks
                _send(client, MarkRequest("finish", self._restore, self._owner))
            self._is_marked = False


def abandon_restore(connect: Callable[[int], Client], *, flushes: bool) -> None:
    """Stop any restore, and remove its mark, after all keys if it `flushes`. Exits without one."""
    owner = token_hex(16)
    with connect(0) as client:
        if not _send(client, MarkRequest("show", owner=owner, takes_over=True)):
            fail("no restore is unfinished; nothing was changed")
        if flushes:
            with connect(0) as flusher:
                flusher.claim = _command(MarkRequest("show", owner=owner))
                flusher.call(b"FLUSHALL")
        _send(client, MarkRequest("abandon", owner=owner))
    rest = "all keys were deleted" if flushes else "clients now see the keys that it has written"
    complain(f"The restore is abandoned, and {rest}")


def _command(request: MarkRequest) -> tuple[bytes, ...]:
    return b"RAFTER.NODE", b"RESTORE", msgspec.json.encode(request)


def _send(client: Client, request: MarkRequest) -> object:
    return patiently(lambda: client.call(*_command(request)))
