"""Keeps other clients out of a cluster for as long as a restore is unfinished."""

from __future__ import annotations

import time
from collections.abc import Callable
from hashlib import sha256
from typing import Final, Self

import msgspec

from rafter_kv.client.client import Client, unexpected_reply
from rafter_kv.client.connection import ServerError
from rafter_kv.replica_placement.quorum_risks import listed
from rafter_kv.terminal.printing import complain, printable
from rafter_kv.tools.backup.restore_mark import MarkRequest, Restore
from rafter_kv.tools.cli.opened_files import fail
from rafter_kv.tools.importing.exact_writer import patiently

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
        self._is_marked = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is not None and self._is_marked:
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
        while (nodes := _send(client, MarkRequest("begin", self._restore))) and seconds:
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
        """Let other clients in again."""
        if self._is_marked:
            with self._connect(0) as client:
                _send(client, MarkRequest("finish", self._restore))
            self._is_marked = False


def abandon_restore(connect: Callable[[int], Client], *, flushes: bool) -> None:
    """Remove the mark of any restore, after all keys if it `flushes`. Exits if there is none."""
    with connect(0) as client:
        if not _send(client, MarkRequest("show")):
            fail("no restore is unfinished; nothing was changed")
        if flushes:
            client.call(b"FLUSHALL")
        _send(client, MarkRequest("abandon"))
    rest = "all keys were deleted" if flushes else "clients now see the keys that it has written"
    complain(f"The restore is abandoned, and {rest}")


def _send(client: Client, request: MarkRequest) -> object:
    text = msgspec.json.encode(request)
    return patiently(lambda: client.call(b"RAFTER.NODE", b"RESTORE", text))
