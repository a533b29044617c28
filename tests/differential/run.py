"""Generates and compares command lists, and collects the differences."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from tests.differential.everything import Commands
from tests.differential.servers import Difference, Servers
from tests.differential.writes import in_every_context

COMMANDS_AT_ONCE = 10_000
"""The number of commands generated from one draw."""
DIFFERENCES_MAX = 40
"""Stop after this many kinds of differences."""


class Piece(NamedTuple):
    """A part of a run, which is a run of its own seed as well."""

    seed: int
    size: int


def pieces(count: int, seed: int) -> Sequence[Piece]:
    """Divide a run of `count` commands."""
    return [
        Piece(seed + done, min(COMMANDS_AT_ONCE, count - done))
        for done in range(0, count, COMMANDS_AT_ONCE)
    ]


def run_writes(servers: Servers, tell: Callable[[str], None]) -> list[Difference]:
    """Compare the replies and events of every write command, in every context."""
    found = []
    for commands in in_every_context():
        difference = servers.compare(commands)
        if difference is not None:
            found.append(difference)
            tell(f"{difference}\n\n")
    return found


def run(
    servers: Servers, share: Sequence[Piece], tell: Callable[[str], None]
) -> tuple[int, list[Difference]]:
    """Compare the commands of some pieces, or a few more.

    Returns how many there were, and one difference of each kind, shortened.
    """
    found: dict[tuple[bytes, bytes, bytes], Difference] = {}
    total = 0
    for piece in share:
        if len(found) >= DIFFERENCES_MAX:
            break
        commands, done = Commands(piece.seed), 0
        while done < piece.size:
            made = [*filter(servers.may_compare, commands.next_list())]
            done += len(made)
            difference = servers.compare(made)
            if difference is not None and difference.kind not in found:
                found[difference.kind] = short = servers.shortened(difference)
                tell(f"{short}\n\n")
        total += done
        tell(f"{done} commands of seed {piece.seed}\n")
    return total, [*found.values()]
