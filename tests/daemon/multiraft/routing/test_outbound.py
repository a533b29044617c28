from __future__ import annotations

import pytest

from rafter_core.sessions.batch import Batch
from rafterd.multiraft.routing.outbound import OutboundBatch, Route
from rafterd.multiraft.routing.request_timeout import RequestTimeout
from rafterd.multiraft.routing.submission import PLAIN, Submission
from tests.daemon.fakes import FakeConnection

ME = FakeConnection()


def route_of() -> Route:
    return Route(1, (1, 2, 3), 1, 77, RequestTimeout(5.0, lambda: 0.0))


def outbound(*commands: tuple[FakeConnection, str], unresolved: int = 1) -> OutboundBatch:
    """Return a batch of commands such as (ME, "GET k"), sent once unless said otherwise."""
    words = [text.encode().split() for _, text in commands]
    positions: list[int] | None = [at for at, word in enumerate(words) if word[0] != b"GET"]
    if positions is not None and len(positions) == len(words):
        positions = None
    sequence = 0 if positions == [] else 1
    batch = Batch(1, 77, sequence, 1, words, positions)
    items = [
        Submission([command], command[0] != b"GET", connection.slot(), 0, PLAIN)
        for command, (connection, _) in zip(words, commands, strict=True)
    ]
    made = OutboundBatch(route_of(), 1, batch, items, 9.0)
    made.unresolved = unresolved
    return made


def test_an_extension_never_shortens_a_deadline() -> None:
    now = [0.0]
    route = Route(1, (1,), 1, 77, RequestTimeout(5.0, lambda: now[0]))
    batch = outbound((ME, "GET k"))
    batch.route = route
    batch.extend_deadline()
    assert batch.deadline_seconds == 9.0
    now[0] = 6.0
    batch.extend_deadline()
    assert batch.deadline_seconds == 11.0


def test_a_large_request_gets_time_to_be_decoded() -> None:
    batch = outbound((ME, "SET k 1"))
    for attempt in (1, 2):
        batch.attempt = attempt
        batch.note_posted([bytes((16 << 20) - 64)], 0.0)
        assert batch.deadline_seconds == 9.0 + 2


def test_the_first_outstanding_write_is_not_acknowledged() -> None:
    route = route_of()
    route.sequence = 9
    assert route.acknowledged_below() == 10
    route.outstanding.append(outbound((ME, "GET k")))
    assert route.acknowledged_below() == 10
    route.outstanding.append(outbound((ME, "SET k 1")))
    assert route.acknowledged_below() == 1


def test_news_of_an_older_term_changes_nothing() -> None:
    route = route_of()
    route.learn(2, 5)
    route.learn(3, 4)
    route.learn(0, 9)
    assert (route.leader_or_zero(), route.term) == (2, 5)


def test_news_of_a_leader_ends_the_wait() -> None:
    route = route_of()
    route.learn(2, 5)
    route.is_held = True
    route.learn(2, 5)
    assert route.is_held
    route.learn(2, 6)
    assert not route.is_held


def test_a_denied_leader_counts_again_in_a_later_term_only() -> None:
    route = route_of()
    route.learn(2, 5)
    route.deny(2, 5)
    route.learn(2, 5)
    assert not route.leader_or_zero()
    route.learn(2, 6)
    assert route.leader_or_zero() == 2


@pytest.mark.parametrize(("node", "term"), [(3, 5), (2, 4)])
def test_a_denial_by_another_node_or_of_an_older_term_leaves_the_leader(
    node: int, term: int
) -> None:
    route = route_of()
    route.learn(2, 5)
    route.deny(node, term)
    assert route.leader_or_zero() == 2


def test_a_forgotten_leader_can_be_learnt_again() -> None:
    route = route_of()
    route.learn(2, 5)
    route.forget_leader()
    assert not route.leader_or_zero()
    route.learn(2, 5)
    assert route.leader_or_zero() == 2
