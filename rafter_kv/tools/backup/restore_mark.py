"""The mark of an unfinished restore in the cluster's settings, and RAFTER.NODE RESTORE.

While the mark exists, nodes refuse the data commands of all clients but `rafter-cli restore`.
One run owns it. When that changes, nodes close its connections, and each new one asks who owns it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta

from rafter_kv.results import CommandError, Result
from rafter_kv.tools.backup.timestamps import exact_text

LOST: Final = "RESTORING Another command has abandoned this restore or taken it over"


class Restore(msgspec.Struct, frozen=True):
    """What a restore writes."""

    moment_ms: Annotated[int, Meta(ge=0, lt=10**14)]
    """The time of its backup or restore point."""
    replaces: bool = False
    pattern: Annotated[str, Meta(max_length=64)] = ""
    """A digest of --match; empty for all keys."""

    def completes(self, other: Restore) -> bool:
        """Return whether it writes all that another restore has left unwritten."""
        has_keys = self.moment_ms == other.moment_ms and self.pattern in ("", other.pattern)
        return has_keys and self.replaces >= other.replaces

    @property
    def description(self) -> str:
        """Says that it is unfinished, and what helps. It has neither keys nor paths."""
        options = ("--replace" if self.replaces else "--continue") + " --match" * bool(self.pattern)
        return (
            f"the restore of the data of {exact_text(self.moment_ms)} is unfinished. If it has "
            f"stopped, finish it with `rafter-cli restore {options}`, or give it up with "
            "`rafter-cli restore --abandon`"
        )


class RestoreMark(msgspec.Struct, frozen=True):
    """The record in the settings."""

    restore: Restore
    version: int
    """The first version of the settings that has had it."""
    owner: str = ""
    """If empty, any run may write. Nodes at level 8 may drop it, and need not understand it."""


class MarkRequest(msgspec.Struct, frozen=True):
    """The argument of RAFTER.NODE RESTORE, as JSON. Each request may be repeated.

    - `begin` sets the mark, and returns the nodes at which it may not be in force yet. Repeat it
      until there are none. No mark is set while a node is not connected.
    - `finish` removes the mark, and `abandon` does so whatever restore it is of. They, and `show`,
      return the number of marks that there were: 0 or 1.

    `begin` and `finish` name a `restore`, which must complete the one that is marked.
    `begin`, and any request that `takes_over`, makes its `owner` that of the mark. Other requests
    with an `owner` fail if the mark is another's, and `show` also if it is gone.
    """

    action: Literal["begin", "finish", "abandon", "show"]
    restore: Restore | None = None
    owner: Annotated[str, Meta(max_length=64)] = ""
    takes_over: bool = False


def answer_request(
    text: str, mark: RestoreMark | None, version: int, applied: Mapping[int, int | None]
) -> tuple[RestoreMark | None, Result]:
    """Return the mark in the `version` of the settings that is being made, and the reply.

    `applied` has the version that each node is known to have applied, or None if it is not
    connected. Raises CommandError.
    """
    try:
        request = msgspec.json.decode(text, type=MarkRequest)
    except msgspec.MsgspecError as error:
        raise CommandError("-ERR This is not a request of rafter-cli restore") from error
    restore, count = request.restore, int(mark is not None)
    is_lost = mark.owner not in ("", request.owner) if mark else request.action == "show"
    if request.takes_over or request.action == "begin":
        mark = mark and RestoreMark(mark.restore, mark.version, request.owner)
    elif request.owner and is_lost:
        return mark, f"-{LOST}"  # not raised: only a commit shows that these settings are current
    if request.action in ("show", "abandon"):
        return mark if request.action == "show" else None, count
    if restore is None:
        raise CommandError(f"-ERR A request to {request.action} must name a restore")
    if mark is not None and not restore.completes(mark.restore):
        raise CommandError(f"-RESTORING This is another restore, and {mark.restore.description}")
    if request.action == "finish":
        return None, count
    absent: list[Result] = [node for node, known in applied.items() if known is None]
    if absent:
        return mark, absent
    first = version if mark is None else mark.version
    # A node stores that an entry is committed only with the next one. Until it has a later
    # version, it could thus restart without the mark.
    behind: list[Result] = [node for node, known in applied.items() if (known or 0) <= first]
    return RestoreMark(restore, first, request.owner), behind
