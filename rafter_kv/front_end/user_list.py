"""The list of users as text, which ACL SETUSER and DELUSER change."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from rafter_kv.front_end.cluster_settings import ClusterSettings


class UserList:
    """Users in the form of Redis's `aclfile`: those of this node, before `cluster` has any.

    `rafterd` has a subclass, in which all shards of a node find the same text.
    """

    def __init__(self) -> None:
        self._text = b""
        self.cluster: ClusterSettings | None = None

    def read(self) -> bytes:
        """Return the text."""
        return self._text

    def change(self, edit: Callable[[bytes], bytes]) -> None:
        """Put what `edit` makes of the text in its place. What it raises changes nothing."""
        self._text = edit(self._text)
