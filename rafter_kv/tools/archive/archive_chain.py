"""Decides which files of an archive belong together.

The names do not tell: a folder may hold the files of another cluster, of a clone that shares the
earlier log, or a file that a deposed archiver completed late.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from rafter_kv.tools.archive.archive_file import ChunkHeader, CopyHeader, GroupEnd, Position


class Link(NamedTuple):
    """A log chunk, and where each group's entries begin and end in it."""

    name: str
    header: ChunkHeader
    since: dict[int, Position]
    ends: dict[int, GroupEnd]

    def follows(self, earlier: Link) -> bool:
        """Return whether this chunk continues exactly where an earlier one ends."""
        return (
            self.header.history == earlier.header.history
            and self.header.previous in (b"", earlier.header.mark)
            and all(
                earlier.ends[group].position == since
                for group, since in self.since.items()
                if group in earlier.ends
            )
        )

    def starts_from(self, copy: CopyHeader) -> bool:
        """Return whether a copy was taken within this chunk's entries, by the same cluster."""
        if copy.group not in self.since or copy.history != self.header.history:
            return False
        since, at, end = self.since[copy.group], copy.position, self.ends[copy.group].position
        return self.header.copies_ms in (0, copy.moment_ms) and (
            at in (since, end)
            or (since.index < at.index < end.index and since.term <= at.term <= end.term)
        )


def chain_of(links: Sequence[Link]) -> list[Link]:
    """Return the chunks that lead without a gap to the last one, in order."""
    chain = [links[-1]]
    for link in reversed(links[:-1]):
        if chain[-1].follows(link):
            chain.append(link)
    return chain[::-1]
