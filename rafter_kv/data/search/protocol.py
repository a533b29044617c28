"""The request with which a search reaches each group. No client can send it, and it is not logged.

RAFTER.SEARCH step grants context command…
    `grants` are the key prefixes that the user has access to, or empty for all. The result is an
    error or [the digest of the index's definition, string…]. The steps are:

ALONE    Answer the command for the only group.
MEASURE  Return [nil, statistics]. The caller has locked all groups.
OPEN     Return [ticket, statistics].
ANSWER   Answer the command by `context`, which is [ticket or nil, the statistics of all groups].
         The result is OUTDATED unless the answer has held since the ticket.
CHECK    Only check the grants.

From feature level 6, a step may have the prefix IN_PORTIONS: see `portions`. Its result may then be
PENDING, followed by a name. That is the `context` of two further steps, which need no command:

RESUME   Run another portion, with the same kinds of result.
RELEASE  Forget the search.

A caller that holds the group may also ask, from that level:

WAITERS  Return [the milliseconds for which another request has waited for the group, or 0; whether
         a search that began under locks has yet to take its values].
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.data.algorithms.patterns import literal_prefix, parse_pattern
from rafter_kv.data.search.parts import decode, encode
from rafter_kv.results import Arguments, CommandError

REQUEST: Final = b"RAFTER.SEARCH"
ALONE: Final = b"ALONE"
MEASURE: Final = b"MEASURE"
OPEN: Final = b"OPEN"
ANSWER: Final = b"ANSWER"
CHECK: Final = b"CHECK"
RESUME: Final = b"RESUME"
RELEASE: Final = b"RELEASE"
WAITERS: Final = b"WAITERS"
IN_PORTIONS: Final = b"+"

INFO: Final = b"FT.INFO"
LIST: Final = b"FT._LIST"
TAGVALS: Final = b"FT.TAGVALS"
DROPINDEX: Final = b"FT.DROPINDEX"
UNDEFINE: Final = b"RAFTER.UNDEFINE"

OUTDATED: Final = "-RAFTER.OUTDATED"
PENDING: Final = "-RAFTER.PENDING "
DISTURBED: Final = (
    "-BUSY The search would keep other commands waiting for more than a second, since its "
    "documents are being written. Narrow the query, or aggregate only SORTABLE fields"
)
OBSTRUCTING: Final = (
    "-BUSY The search has kept other commands waiting for a second. Narrow the query, or send it "
    "outside transactions and scripts"
)
INTERRUPTED: Final = "-TRYAGAIN The search was interrupted, as by a change of leaders"
CROWDED: Final = "-BUSY Too many long searches are running. Retry later"
BUILDING: Final = (
    "-BUSY The index is still being built, and a search is never partial. Retry later; FT.INFO "
    "shows the progress"
)
LOADING: Final = "-BUSY A node is still loading its search libraries. Retry later"
FORBIDDEN: Final = "-NOPERM User does not have the required permissions for all keys of the index"


def deletes_documents(command: Arguments) -> bool:
    """Return whether a command is FT.DROPINDEX with DD."""
    return command[0] == DROPINDEX and len(command) == 3 and command[2][:3].upper() == b"DD"


def pack_grants(permissions: Iterable[Iterable[bytes]]) -> bytes:
    """Return the grants of a user who has several sets of key patterns, of which one must do.

    Only a pattern of the form `prefix*` is certain to cover all keys of an index.
    """
    grants = [[p[:-1] for p in each if p == literal_prefix(p) + b"*"] for each in permissions]
    return b"" if any(b"" in prefixes for prefixes in grants) else encode(grants)


def uncovered(patterns: Sequence[bytes], prefixes: Sequence[bytes]) -> Incremental[list[bytes]]:
    """Return the prefixes that may have keys which none of the patterns matches."""
    rest = {*prefixes}
    for text in patterns:
        pattern = yield from parse_pattern(text)
        covered = yield from pattern.covered(sorted(rest))
        rest.difference_update(covered)
    return sorted(rest)


def check_grants(grants: bytes, prefixes: Sequence[bytes]) -> None:
    """Raise CommandError unless a user has access to all keys with these prefixes."""
    if grants and not any(
        all(prefix.startswith(tuple(granted)) for prefix in prefixes) for granted in decode(grants)
    ):
        raise CommandError(FORBIDDEN)
