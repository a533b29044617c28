"""The CLIENT TRACKING options of one connection."""

from __future__ import annotations

import random
from bisect import bisect_right
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rafter_kv.server.front_end.caching.redirect import Redirect

OPT_IN: Final = "optin"
OPT_OUT: Final = "optout"


class ClientTracking:
    """`mode` is OPT_IN, OPT_OUT, or "" to track all reads."""

    __slots__ = (
        "_chosen",
        "blocked_keys",
        "has_chosen",
        "is_broadcast",
        "mode",
        "prefix_bytes",
        "prefixes",
        "redirect",
        "writer",
    )

    def __init__(self, mode: str, *, is_broadcast: bool, is_noloop: bool) -> None:
        self.mode = mode
        self.is_broadcast = is_broadcast
        self.writer = random.randbytes(12) if is_noloop else b""
        """With NOLOOP: what identifies the client's own changes."""
        self.has_chosen = False
        """Whether CLIENT CACHING applies to the next command."""
        self._chosen: object = None
        self.prefixes: list[bytes] = []
        """Sorted, and none begins with another. Empty for all keys."""
        self.prefix_bytes = 0
        self.redirect: Redirect | None = None
        self.blocked_keys: list[bytes] | None = None
        """The keys of a blocking read, which are tracked when it ends."""

    @property
    def redirect_id(self) -> int:
        """The id of the connection that gets the invalidations; 0 without REDIRECT."""
        return 0 if self.redirect is None else self.redirect.client_id

    def caches(self, command: object) -> bool:
        """Return whether the reads of the next command are tracked. It may be asked repeatedly."""
        is_chosen = self.has_chosen or command is self._chosen
        self.has_chosen, self._chosen = False, command if is_chosen else None
        return not self.is_broadcast and (not self.mode or is_chosen == (self.mode == OPT_IN))

    def by_prefix(self, keys: Sequence[bytes]) -> list[list[bytes]]:
        """Return the keys that match, in one list for each prefix."""
        prefixes = self.prefixes or [b""]
        found: dict[int, list[bytes]] = {}
        for key in keys:
            at = bisect_right(prefixes, key) - 1
            if at >= 0 and key.startswith(prefixes[at]):
                found.setdefault(at, []).append(key)
        return [found[at] for at in sorted(found)]
