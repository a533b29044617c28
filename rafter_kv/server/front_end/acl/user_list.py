"""The list of users as text, which ACL SETUSER and DELUSER change."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Protocol

from rafter_kv.results import Result

Finish = Callable[[Result], None]
EditUsers = Callable[[Mapping[bytes, bytes]], tuple[dict[bytes, bytes], Result]]
"""Takes the ACL line of each user. Returns new lines, empty for deleted users, and the reply.

It may be called repeatedly, and may raise CommandError."""


class EditUnfinished(Exception):
    """An edit for `ClusterSettings` is working in the background, and must be called again."""


class ClusterSettings(Protocol):
    """Replicates changes. Each method calls `finish` once, with the reply, and never at once."""

    @property
    def is_replicated(self) -> bool:
        """Whether the cluster has SETTINGS_LEVEL, or is about to."""

    def change(self, edit: EditUsers, values: Mapping[str, str | None], finish: Finish) -> None:
        """Change users and settings atomically. None restores the configured value."""

    def load(self, finish: Finish) -> None:
        """Reload the users from this node's ACL file."""

    def save(self, finish: Finish) -> None:
        """Write the users to this node's ACL file."""


class UserList:
    """A node's users in Redis's `aclfile` format, used until `cluster` has any.

    A subclass in `rafterd` shares the text between the shards of a node.
    """

    def __init__(self) -> None:
        self._text = b""
        self.cluster: ClusterSettings | None = None

    def read(self) -> bytes:
        return self._text

    def change(self, edit: Callable[[bytes], bytes]) -> None:
        """Replace the text with the result of `edit`. If that raises, nothing changes."""
        self._text = edit(self._text)
