"""How ACL commands and CONFIG SET change the users and settings of the cluster."""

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

    def change(self, edit: EditUsers, values: Mapping[str, str | None], finish: Finish) -> None:
        """Change users and settings atomically. None restores the configured value."""

    def load(self, finish: Finish) -> None:
        """Reload the users from this node's ACL file."""

    def save(self, finish: Finish) -> None:
        """Write the users to this node's ACL file."""
