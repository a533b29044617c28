"""Why a replica has given up an index, and when it builds it again."""

from __future__ import annotations

from typing import Final, NamedTuple

from rafter_kv.data.search.language.arguments import shown
from rafter_kv.data.search.resources import IndexEnvironment
from rafter_kv.results import printable

PAUSE_SECONDS_MAX: Final = 256.0
"""The pause before another build begins at a second, and doubles up to this."""
_MEBIBYTE: Final = 1 << 20


def describe(error: Exception) -> str:
    """Return an unexpected exception as text for a reply."""
    return f"an internal error: {printable(repr(error).encode()[:200])}"


class IndexFailure(NamedTuple):
    """The end of an index that had `reached_bytes`. Without a `cause`, memory was short."""

    cause: str
    reached_bytes: int
    needed_bytes: int
    """Extrapolated, like `documents`."""
    documents: int
    seconds: float
    pause_seconds: float

    @property
    def reason(self) -> str:
        """What has happened to the index, and what helps."""
        if self.cause:
            return f"was discarded after {self.cause}. It will be built again; see the node's log"
        return (
            f"does not fit in memory: it needs about {-(-self.needed_bytes // _MEBIBYTE)} MiB in "
            "one group. It is built once there is room; raise maxmemory, add memory, or delete keys"
        )

    def error(self, name: bytes) -> str:
        """Return the reply to a search."""
        return f"-{'ERR' if self.cause else 'OOM'} the index `{shown(name)}` {self.reason}"

    def may_retry(self, host: IndexEnvironment, changes: int) -> bool:
        """Return whether a build may succeed now, after so many changes of documents."""
        if host.now_seconds() < self.seconds + self.pause_seconds:
            return False
        # The first documents bring most of the words, so the extrapolation may be far too high.
        wanted_bytes = min(self.needed_bytes, 2 * self.reached_bytes)
        unchanged = max(0.0, 1 - changes / max(1, self.documents))
        return bool(self.cause) or host.free_bytes() > wanted_bytes * unchanged
