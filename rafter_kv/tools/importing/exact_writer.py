"""Execute commands in a cluster in order and exactly once, while its nodes may fail.

Each batch is a transaction that also stores its number in a watched key. After a failure, that key
shows whether the batch took effect, and the watch aborts a copy that arrives late.
"""

from __future__ import annotations

import secrets
import threading
import time
from collections.abc import Callable, Sequence
from typing import Final, TypeVar

from rafter_kv.client.client import Client
from rafter_kv.client.connection import RafterError, ServerError, TimedOut, Unavailable
from rafter_kv.tools.importing.import_commands import Command
from rafter_kv.tools.importing.importer import FOR_ALL_KEYS, PATIENCE_SECONDS, is_to_be_repeated
from rafter_kv.tools.importing.spreading import Spreading

POSITION_KEY: Final = b"rafter-cli-import:position"
"""In database 0."""
_PAUSE_SECONDS: Final = 0.2

_Result = TypeVar("_Result")


def patiently(action: Callable[[], _Result]) -> _Result:
    """Retry an action for up to PATIENCE_SECONDS while it fails with a temporary error."""
    end = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            return action()
        except RafterError as error:
            passes = is_to_be_repeated(error) or isinstance(error, TimedOut)
            if not passes or time.monotonic() > end:
                raise
        time.sleep(_PAUSE_SECONDS)


def checked(replies: list[object]) -> list[object]:
    """Return the replies of a pipeline, or raise the first error among them."""
    for reply in replies:
        if isinstance(reply, RafterError):
            raise reply
    return replies


def _lacks_memory(reply: object) -> bool:
    return isinstance(reply, ServerError) and (
        reply.code == "OOM" or "because of: OOM" in reply.message
    )


class ExactWriter:
    """Writes through a client, whose database it changes. Raises RafterError.

    A batch that lacks memory waits while the cluster spreads its data, and calls `tick` meanwhile.
    """

    def __init__(self, client: Client, tick: Callable[[], None] = lambda: None) -> None:
        self._tick = tick
        self._client = client

    def write(self, batch: Sequence[tuple[int, Command]]) -> list[str]:
        """Execute commands, each in its database; return the errors of those that were refused."""
        token = secrets.token_hex(8).encode()
        commands: list[Command] = [[b"MULTI"], [b"DEL", POSITION_KEY]]  # before any SWAPDB
        selected = 0
        for database, command in [*batch, (0, [b"SET", POSITION_KEY, token])]:
            if database != selected:
                selected = database
                commands.append([b"SELECT", database])
            commands.append(command)
        *queued, reply = self._execute([*commands, [b"EXEC"]], token)
        results = reply if isinstance(reply, list) else [*queued, reply]
        errors = [result for result in results if isinstance(result, ServerError)]
        for error in errors:
            if error.code in FOR_ALL_KEYS or _lacks_memory(error):
                raise error
        if isinstance(reply, list):
            return [error.message for error in errors]
        if len(batch) <= 1:
            return [errors[0].message]
        half = len(batch) // 2  # refused as a whole, because of its size or of one command
        return self.write(batch[:half]) + self.write(batch[half:])

    def finish(self) -> None:
        """Remove the position key."""
        patiently(lambda: checked(self._client.call_many([[b"SELECT", 0], [b"DEL", POSITION_KEY]])))

    def _execute(self, transaction: list[Command], token: bytes) -> list[object]:
        spreading = Spreading(threading.Event(), self._tick)
        while True:
            replies = patiently(lambda: self._attempt(transaction, token))
            is_refused = not isinstance(replies[-1], list) and any(map(_lacks_memory, replies))
            if not (is_refused and spreading.after_refusal(self._client)):
                return replies

    def _attempt(self, transaction: list[Command], token: bytes) -> list[object]:
        client = self._client
        watch: list[Command] = [[b"SELECT", 0], [b"UNWATCH"], [b"WATCH", POSITION_KEY]]
        if checked(client.call_many([*watch, [b"GET", POSITION_KEY]]))[-1] == token:
            return [[]]
        with client.same_connection():
            replies = client.call_many(transaction)
        if replies[-1] is None:
            raise Unavailable("another client writes to the position key of the import")
        for reply in replies:
            if isinstance(reply, RafterError) and is_to_be_repeated(reply):
                raise reply
        return replies
