"""Commits one shard's changes of the cluster's settings, in order and each at most once."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from rafter_kv.results import OK, CommandError, Result
from rafter_kv.server.front_end.acl.cluster_settings import EditUnfinished, Finish
from rafterd.cluster_map.requests import TOO_MANY, UNKNOWN_OUTCOME
from rafterd.cluster_map.settings_changes import (
    DOCUMENT_BYTES_MAX,
    TOKENS_MAX,
    ChangeSettings,
    Settings,
)

CHANGES_MAX: Final = 256
POLL_SECONDS: Final = 0.01
RESEND_SECONDS: Final = 0.1
COMMIT_SECONDS: Final = 5.0
SPREAD_SECONDS: Final = 1.0
"""How long the reply to a committed change waits for connected nodes to apply it."""

Edit = Callable[[], tuple[bytes, Result]]
"""Returns the next document, based on the current one, and the reply.

Raises CommandError or EditUnfinished."""


class Once(NamedTuple):
    """Identifies a change that several nodes are asked to commit."""

    token: int
    version: int
    """A version of the settings from before the first attempt."""


@dataclass(slots=True)
class _Change:
    edit: Edit
    finish: Finish
    token: int
    deadline_seconds: float
    once: Once | None
    command: ChangeSettings | None = None
    reply: Result = OK
    resend_seconds: float = 0.0
    committed_version: int = 0
    """A version that has the change; 0 until there is one."""


@dataclass(eq=False, repr=False, kw_only=True)
class SettingsWriter:
    """Sends a change until the map has its token. If another change wins, it edits again.

    `current` returns None while no change may be sent. `is_applied` returns whether all connected
    nodes have applied a version.
    """

    current: Callable[[], Settings | None]
    send: Callable[[ChangeSettings], None]
    is_applied: Callable[[int], bool]
    random_bits: Callable[[int], int]
    now_seconds: Callable[[], float]
    call_later: Callable[..., Any]

    def __post_init__(self) -> None:
        self._changes: deque[_Change] = deque()

    @property
    def is_idle(self) -> bool:
        """Whether no change is in progress."""
        return not self._changes

    def submit(self, edit: Edit, finish: Finish, once: Once | None = None) -> None:
        """Queue a change. `finish` is called later, with the reply."""
        if len(self._changes) >= CHANGES_MAX:
            self.call_later(0.0, finish, TOO_MANY)
            return
        if not self._changes:
            self.call_later(0.0, self._poll)
        deadline_seconds = self.now_seconds() + COMMIT_SECONDS
        token = self.random_bits(63) if once is None else once.token
        self._changes.append(_Change(edit, finish, token, deadline_seconds, once))

    def close(self) -> None:
        """Drop all changes without a reply."""
        self._changes.clear()

    def _poll(self) -> None:
        if not self._changes:
            return
        change = self._changes[0]
        try:
            is_done = self._advance(change)
        except CommandError as error:
            is_done, change.reply = True, error.line
        except EditUnfinished:
            is_done = False
            self._renew_deadlines()
        if is_done:
            self._changes.popleft()
        if self._changes:
            self.call_later(POLL_SECONDS, self._poll)
        if is_done:
            change.finish(change.reply)

    def _renew_deadlines(self) -> None:
        for waiting in self._changes:
            waiting.deadline_seconds = self.now_seconds() + COMMIT_SECONDS

    def _advance(self, change: _Change) -> bool:
        """Take the next step; return whether the change is complete. Raises CommandError."""
        settings, now_seconds, command = self.current(), self.now_seconds(), change.command
        if not change.committed_version and settings and change.token in settings.tokens:
            self._renew_deadlines()
            change.committed_version = settings.version
            change.deadline_seconds = now_seconds + SPREAD_SECONDS
        is_late = now_seconds >= change.deadline_seconds
        if change.committed_version:
            return is_late or self.is_applied(change.committed_version)
        sent = change.once or command
        if is_late or (settings and sent and settings.version > sent.version + TOKENS_MAX):
            raise CommandError(UNKNOWN_OUTCOME)
        if settings is None:
            return False
        if command is None or command.version != settings.version:
            document, change.reply = change.edit()
            if len(document) > DOCUMENT_BYTES_MAX:
                raise CommandError(f"-ERR The users would exceed {DOCUMENT_BYTES_MAX} bytes")
            command = change.command = ChangeSettings(settings.version, change.token, document)
        elif now_seconds < change.resend_seconds:
            return False
        change.resend_seconds = now_seconds + RESEND_SECONDS
        self.send(command)
        return False
