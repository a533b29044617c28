"""Checks that one Redis server could have given the replies to requests on a few string keys.

It searches for one order of all requests that agrees with real time, with the order of each
connection, and with every reply. A request with an unknown outcome takes effect whole or not at
all, at any time after the answered requests before it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

Words = tuple[bytes, ...]
Store = frozenset[tuple[bytes, bytes]]
Positions = tuple[int, ...]

READS = (b"GET", b"MGET", b"EXISTS")
STATES_MAX = 300_000


@dataclass(eq=False)
class Request:
    """Commands that are atomic together. `replies` is None while the outcome is unknown."""

    connection: int
    commands: tuple[Words, ...]
    invoked: int
    completed: int = 0
    replies: list[Any] | None = None

    @property
    def is_read(self) -> bool:
        return all(command[0] in READS for command in self.commands)

    def __str__(self) -> str:
        text = b"; ".join(map(b" ".join, self.commands)).decode()
        times = f"{self.invoked / 1e9:.6f} to {self.completed / 1e9:.6f}"
        return f"connection {self.connection}, {times}: {text} -> {self.replies}"


def execute(store: Store, request: Request) -> tuple[Store, list[Any]]:
    """Return the keys after a request, and its replies."""
    values = dict(store)
    replies: list[Any] = []
    for name, *words in request.commands:
        if name in (b"GET", b"GETSET"):
            replies.append(values.get(words[0]))
        elif name == b"MGET":
            replies.append([*map(values.get, words)])
        elif name == b"EXISTS":
            replies.append(sum(key in values for key in words))
        elif name in (b"DEL", b"UNLINK"):
            replies.append(sum(values.pop(key, None) is not None for key in words))
        else:
            replies.append(b"OK")
        if name in (b"SET", b"MSET", b"GETSET"):
            values.update(zip(words[::2], words[1::2], strict=True))
    return frozenset(values.items()), replies


def unexplained(requests: Sequence[Request]) -> str:
    """Return why no order explains the requests, or "". They are listed as they were sent."""
    by_connection: dict[int, list[Request]] = {}
    for request in requests:
        if request.replies is not None:
            by_connection.setdefault(request.connection, []).append(request)
    lines = [*by_connection.values()]
    unknown = [each for each in requests if each.replies is None and not each.is_read]
    # States that have used fewer unknown requests come first, and make their supersets needless.
    pending: deque[tuple[Positions, Store, int]] = deque([((0,) * len(lines), frozenset(), 0)])
    seen: dict[tuple[Positions, Store], list[int]] = {}
    while pending and len(seen) < STATES_MAX:
        positions, store, used = pending.pop()
        earlier = seen.setdefault((positions, store), [])
        if any(each & used == each for each in earlier):
            continue
        earlier.append(used)
        heads = {at: lines[at][done] for at, done in enumerate(positions) if done < len(lines[at])}
        if not heads:
            return ""
        steps = []
        for at, head in heads.items():
            if _may_be_next(head, heads) and _agrees((after := execute(store, head))[1], head):
                step = (*positions[:at], positions[at] + 1, *positions[at + 1 :]), after[0], used
                steps.append(step)
                if head.is_read:  # it changes nothing, so no other choice can be better
                    pending.append(step)
                    break
        else:
            pending += steps
            for bit, request in enumerate(unknown):
                if not used >> bit & 1 and _may_be_next(request, heads):
                    pending.appendleft((positions, execute(store, request)[0], used | 1 << bit))
    positions, store = max(seen, key=lambda state: sum(state[0]))
    placed = {each for line, done in zip(lines, positions, strict=True) for each in line[:done]}
    shown = [f"{'+' if each in placed else ' '} {each}" for each in requests]
    verdict = "the search is undecided" if pending else "no order explains the replies"
    return "\n".join([f"{verdict}; the longest (+) ends with {sorted(store)}", *shown])


def _agrees(replies: list[Any], request: Request) -> bool:
    """Compare replies. EXEC may say of some that they are lost, although it was executed."""
    return all(
        seen == reply or "was executed, but this reply is lost" in str(seen)
        for reply, seen in zip(replies, request.replies or (), strict=True)
    )


def _may_be_next(request: Request, heads: dict[int, Request]) -> bool:
    return all(
        request.invoked
        <= (head.invoked if head.connection == request.connection else head.completed)
        for head in heads.values()
    )
