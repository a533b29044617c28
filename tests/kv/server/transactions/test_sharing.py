"""Unrelated transactions share commits, but not each other's troubles."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import count
from typing import Any

import pytest

from rafter_core.sessions.completion import deliver
from rafter_kv.data.machine.batch_rules import TRANSACTION_WITHOUT_MEMORY
from rafter_kv.data.machine.steps import DECIDE, FINISH, HOLD, TOO_LATE, keys_of, step_of
from rafter_kv.data.script_requests import OPEN
from rafter_kv.results import OK, OUT_OF_MEMORY
from rafter_kv.server.transactions.contention import CROWD_MIN, LATE_TICKS, SHORT_BYTES_MAX
from rafter_kv.server.transactions.sharing import related
from rafter_kv.slots import group_by_slot, slot_of
from tests.kv.server.transactions.kit import Client, connected, script, stalled

_OWNERS = group_by_slot(4)
A, B, C, D = (
    next(f"{{{tag}}}" for tag in count() if _OWNERS[slot_of(b"%d" % tag)] == group)
    for group in (1, 2, 3, 4)
)


@pytest.fixture
def clients() -> Iterator[list[Client]]:
    with connected() as first, ExitStack() as stack:
        first.lanes.fixed_ms = first.lanes.now_ms()  # so that no round lingers
        yield [first, *[stack.enter_context(Client(first.server)) for _ in range(3 + CROWD_MIN)]]


def gather(clients: list[Client], *requests: str) -> None:
    """Send each request from its own client, while other clients keep the shard busy."""
    others = clients[-CROWD_MIN:]
    with stalled(clients[0]):
        for number, other in enumerate(others):
            other.post(f"MSET {B}other{number} 1 {C}other{number} 1")
        for client, request in zip(clients, requests, strict=False):
            client.post(*request.split("; "))
    assert [each.replies(1) for each in others] == [[OK]] * CROWD_MIN
    clients[0].settle()


def commits(client: Client) -> int:
    """Return the commits after one `gather`, without those of the other clients."""
    return len(client.requests(DECIDE)) - CROWD_MIN


@contextmanager
def obstructed(client: Client, hits: Callable[[int, Any], bool], error: str = "") -> Iterator[None]:
    """Refuse some steps with an error, or else delay them until the end."""
    lanes: Any = client.lanes
    run, delayed = lanes._run, []

    def choose(group: int, commands: Any, slot: Any) -> None:
        if not hits(group, commands):
            run(group, commands, slot)
        elif error:
            deliver([slot] * len(commands), range(len(commands)), [error] * len(commands))
        else:
            delayed.append((group, commands, slot))

    lanes._run = choose
    yield
    lanes._run = run
    client.server.call(lambda: [run(*step) for step in delayed])


def become_late(client: Client) -> None:
    for _ in range(LATE_TICKS):
        client.server.call(client.front.coordinator.tick)


def test_short_writes_share_a_commit_in_their_order(clients: list[Client]) -> None:
    gather(
        clients,
        f"MSET {A}x 1 {D}x 1",
        f"MSET {A}y 2 {B}y 2 {D}y 2",
        f"MULTI; INCR {A}x; SET {D}x 3 NX; EXEC",
        f"MSET {A}x 4 {D}z 4",
    )
    assert [clients[at].replies(1) for at in (0, 1, 3)] == [[OK]] * 3
    assert clients[2].replies(4)[3] == [2, None]
    assert commits(clients[0]) == 1
    assert clients[0].run(f"MGET {A}x {A}y {B}y {D}x {D}y {D}z") == b"4 2 2 1 2 4".split()


def test_shared_writes_keep_their_databases_and_expirations(clients: list[Client]) -> None:
    clients[1].run("SELECT 1")
    expiring = f"MULTI; SET {A}z 3 EX 100; SET {D}z 3; EXEC"
    gather(clients, f"MSET {A}x 1 {D}x 1", f"MSET {A}y 2 {D}y 2", expiring)
    assert clients[2].replies(4)[3] == [OK, OK]
    assert commits(clients[2]) == 1
    assert clients[2].run(f"MGET {A}x {A}y {A}z") == [b"1", None, b"3"]
    assert clients[2].run(f"TTL {A}z") > 0


@pytest.mark.parametrize(
    "other",
    [
        f"MULTI; GET {A}y; INCR {D}y; EXEC",
        f"MULTI; SET {A}y 1 get; INCR {D}y; EXEC",
        pytest.param(f"MSET {A}y {'v' * SHORT_BYTES_MAX} {D}y 1", id="large"),
    ],
)
def test_what_may_carry_a_huge_value_commits_apart(clients: list[Client], other: str) -> None:
    gather(clients, f"MSET {A}x 1 {D}x 1", other)
    assert clients[0].replies(1) == [OK]
    clients[1].replies(1 + other.count(";"))
    assert commits(clients[0]) == 2


def test_a_silent_participant_delays_the_others_only_once(clients: list[Client]) -> None:
    with obstructed(clients[0], lambda group, _: group == 1):
        gather(clients, f"MSET {B}x 1 {D}x 1", f"MULTI; INCR {A}y; INCR {D}y; EXEC")
        become_late(clients[0])
        assert clients[0].replies(1) == [OK]
        gather([clients[0], *clients[2:]], f"MSET {B}x 2 {D}x 2", f"MSET {A}z 1 {D}z 1")
        assert clients[0].replies(1) == [OK]
    assert (clients[1].replies(4)[3], clients[2].replies(1)) == ([1, 1], [OK])
    clients[0].settle()
    assert not any(each.holds for each in clients[0].lanes.transactions.values())


def test_a_silent_coordinator_group_delays_only_those_that_use_it(clients: list[Client]) -> None:
    with obstructed(clients[0], lambda group, _: group == 4):
        gather(clients, f"MSET {A}x 1 {B}x 1", f"MSET {C}y 1 {D}y 1")
        assert clients[0].replies(1) == [OK]
    assert clients[1].replies(1) == [OK]


def gather_pipelines(clients: list[Client], *spans: tuple[str, str]) -> None:
    """Let each client increment a key in two groups, behind a pipeline of another client."""
    with stalled(clients[0]):
        clients[-1].post(f"INCR {A}other", f"INCR {B}other")
        for at, tags in enumerate(spans):
            clients[at].post(*[f"INCR {tag}{at}" for tag in tags])
    assert clients[-1].replies(2) == [1, 1]
    clients[0].settle()


@pytest.mark.parametrize("users", [1, 3])
def test_a_slow_decision_delays_only_the_pipelines_that_use_its_group(
    clients: list[Client], users: int
) -> None:
    with obstructed(clients[0], lambda group, step: (group, step_of(step)[0]) == (4, DECIDE)):
        gather_pipelines(clients, (A, B), *[(C, D)] * users)
        become_late(clients[0])
        assert clients[0].replies(2) == [1, 1]
    assert [each.replies(2) for each in clients[1 : 1 + users]] == [[1, 1]] * users


def test_scattered_pipelines_leave_a_commit_with_a_lost_coordinator(clients: list[Client]) -> None:
    with obstructed(clients[0], lambda group, _: group == 4):
        gather_pipelines(clients, (A, B), (A, B), (C, D), (C, D))
        become_late(clients[0])
        assert clients[0].replies(2) == clients[1].replies(2) == [1, 1]
    assert clients[2].replies(2) == clients[3].replies(2) == [1, 1]


def test_a_group_that_all_members_use_decides(clients: list[Client]) -> None:
    gather(clients, *[f"MULTI; INCRBY {A}{tag} 5; INCR {tag}; EXEC" for tag in (B, C, D)])
    assert [each.replies(4)[3] for each in clients[:3]] == [[5, 1]] * 3
    assert [group for group, _ in clients[0].requests(DECIDE)[CROWD_MIN:]] == [1]
    assert clients[0].run(f"MGET {A}{B} {D}") == [b"5", b"1"]


def test_a_write_that_does_not_fit_a_large_commit_follows_it(clients: list[Client]) -> None:
    gather(clients, f"MSET {A} 1 {B} 1", *[f"MSET {C}{at} 1 {D}{at} 1" for at in range(3)])
    assert [each.replies(1) for each in clients[:4]] == [[OK]] * 4
    assert [group for group, _ in clients[0].requests(DECIDE)[CROWD_MIN:]] == [4, 2]


def test_a_group_that_falls_silent_after_the_decision_keeps_only_its_results(
    clients: list[Client],
) -> None:
    with obstructed(clients[0], lambda group, step: (group, step_of(step)[0]) == (1, FINISH)):
        gather(clients, *[f"MULTI; INCR {tag}; INCR {D}{tag}; EXEC" for tag in (B, A)])
        become_late(clients[0])
        assert clients[0].replies(4)[3] == [1, 1]
    assert clients[1].replies(4)[3] == [1, 1]


def test_a_key_that_was_found_locked_stays_out_of_shared_commits(clients: list[Client]) -> None:
    def needs_key(_group: int, step: Any) -> bool:
        return step_of(step)[0] == HOLD and f"{A}locked".encode() in (keys_of(step) or ())

    def has_short_wait(group: int, step: Any) -> bool:
        return needs_key(group, step) and f"{A}x".encode() in (keys_of(step) or ())

    with obstructed(clients[0], needs_key), obstructed(clients[0], has_short_wait, TOO_LATE):
        gather(clients, f"MSET {A}x 1 {D}x 1", f"MSET {A}locked 1 {D}y 1")
        assert clients[0].replies(1) == [OK]
        gather([clients[0], *clients[2:]], f"MSET {A}z 1 {D}z 1", f"MSET {A}locked 2 {D}w 1")
        assert clients[0].replies(1) == [OK]
    assert clients[1].replies(1) == clients[2].replies(1) == [OK]


def test_a_full_group_refuses_only_those_that_write_to_it(clients: list[Client]) -> None:
    with obstructed(clients[0], lambda group, _: group == 1, TRANSACTION_WITHOUT_MEMORY):
        gather(clients, f"MSET {B}x 1 {D}x 1", f"MSET {A}y 1 {D}y 1")
        assert (clients[0].replies(1), clients[1].replies(1)) == ([OK], [OUT_OF_MEMORY])
    assert clients[0].run(f"MGET {D}x {D}y") == [b"1", None]


def test_a_transaction_with_a_search_shares_no_commit(clients: list[Client]) -> None:
    write = script("return redis.call('INCR', KEYS[2])", f"{A} {B}")
    with stalled(clients[0]) as requests:
        clients[0].post(write)
        clients[1].post("MULTI", f"GET {A}", "FT.SEARCH index *", "EXEC")
        assert len({sent[0][1] for _, sent, _ in requests if sent[0][0] == OPEN}) == 2
    assert (clients[0].replies(1), clients[1].replies(4)[3][0]) == ([1], None)


def test_transactions_are_related_through_chains_of_keys() -> None:
    lines = [b"a b", b"c", b"d d", b"b e", b"c a", b"f", b"e", b"d"]
    assert related([line.split() for line in lines]) == [[0, 1, 3, 4, 6], [2, 7], [5]]
