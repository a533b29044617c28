"""Transactions that contend for keys commit together."""

from rafter_kv.data.machine.steps import DECIDE, HOLD, TOO_LATE
from rafter_kv.results import OK
from rafter_kv.server.transactions.contention import WAIT_TICKS_MAX
from tests.kv.server.transactions.kit import connected, crowd, stalled

TRANSFER = ("MULTI", "INCR a", "DECR b", "EXEC")


def test_those_that_wait_for_a_commit_form_the_next_one() -> None:
    with crowd() as clients:
        with stalled(clients[0]):
            for client in clients:
                client.post(*TRANSFER)
        assert [each.replies(4)[3] for each in clients] == [[n, -n] for n in range(1, 6)]
        assert len(clients[0].requests(DECIDE)) == 2


def test_nobody_waits_for_other_keys_or_for_a_commit_that_is_stuck() -> None:
    with crowd() as clients:
        first = clients[0]
        with stalled(first) as steps:
            for client, suffix in zip(clients, "11233", strict=True):
                client.post(f"MSET {{a}}{suffix} 1 {{b}}{suffix} 1")
            assert len(steps) == 3
            for _ in range(WAIT_TICKS_MAX):
                first.server.call(first.front.coordinator.tick)
            first.settle()
            assert len(steps) == 5
        assert [each.replies(1) for each in clients] == [[OK]] * 5


def test_after_a_refusal_each_member_is_executed_once() -> None:
    with crowd() as clients:
        clients[0].front.limits = clients[0].front.limits._replace(orders_across_groups=False)
        clients[0].lanes.refusals[DECIDE] = [TOO_LATE] * 2
        with stalled(clients[0]):
            for client in clients:
                client.post(*TRANSFER)
        replies = sorted(each.replies(4)[3] for each in clients)
        assert replies == [[n, -n] for n in range(1, 6)]


def test_stale_watchers_are_rejected_without_locks() -> None:
    with crowd() as clients:
        with stalled(clients[0]):
            for client in clients:
                client.run("WATCH a b")
                client.post(*TRANSFER)
        assert [each.replies(4)[3] for each in clients] == [[1, -1], *[None] * 4]
        assert len(clients[0].requests(HOLD)) == 1


def test_a_stale_watcher_fails_no_other_member_of_its_commit() -> None:
    with crowd() as clients:
        with stalled(clients[0]):
            for number, client in enumerate(clients[:4]):
                client.run(f"WATCH {{c}}{number}")
                client.post(*TRANSFER)
            clients[4].run("SET {c}2 changed")
        assert [each.replies(4)[3] for each in clients[:4]] == [[1, -1], [2, -2], None, [3, -3]]


def test_after_a_watch_that_failed_exec_runs_only_if_another_has_succeeded() -> None:
    with connected() as client:
        for again, reply in (("PING", None), ("WATCH a", [1])):
            client.front.failure = "-CLUSTERDOWN no leader"
            assert client.run("WATCH a") == client.front.failure
            client.front.failure = None
            client.run(again)
            assert client.multi("INCR a") == reply


def test_those_that_only_watch_a_common_key_share_a_commit() -> None:
    with crowd() as clients:
        with stalled(clients[0]):
            for client in clients:
                client.run("WATCH c")
                client.post(*TRANSFER)
        assert [each.replies(4)[3] for each in clients] == [[n, -n] for n in range(1, 6)]
        assert len(clients[0].requests(DECIDE)) == 2


def test_a_watcher_fails_if_an_earlier_watcher_of_its_commit_writes_the_key() -> None:
    with crowd() as clients:
        with stalled(clients[0]):
            for number, client in enumerate(clients[:4]):
                client.run("WATCH c")
                client.post("MULTI", "INCR a", "INCR c" if number == 2 else "INCR b", "EXEC")
        assert [each.replies(4)[3] for each in clients[:4]] == [[1, 1], [2, 2], [3, 1], None]


def test_a_stale_watcher_fails_beside_a_fresh_watcher_of_the_same_key() -> None:
    with crowd() as clients:
        with stalled(clients[0]):
            clients[0].post(*TRANSFER)
            clients[1].run("WATCH c")
            clients[1].post(*TRANSFER)
            clients[2].pipeline("SET c changed", "WATCH c")
            clients[2].post(*TRANSFER)
        assert [each.replies(4)[3] for each in clients[:3]] == [[1, -1], None, [2, -2]]
