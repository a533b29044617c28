"""The deadlines of commands in a server's router: every rule that gives one more time.

A command has the request timeout (T, 4 s by default) from the moment that it enters a route. Before
that it waits in its socket or for its window, where no timeout runs. At its deadline it gets -BUSY
or -CLUSTERDOWN if it was certainly not executed, and -TIMEOUT otherwise. A client that has had no
answer by then may resend, so a command gets more time only for one of the reasons below.

A working leader sends a *keepalive* every 0.1 s, which names the command that it is running. That
command's connection is its *owner*. A keepalive that names another command than the last one shows
*progress*. `backlog.py` defines a *backlog*, and `overload/bulk_load.py` a *bulk load*.

A *route* is this shard's queue for one group. A *detour* is a further one for connections that wait
for locks, and a *lane* one for a transaction. A *page* is a part of a long reply. To *recall* a
batch is to have its leader give it back unexecuted, and an *inquiry* asks what became of a pop.

| #  | Event                          | Who gets time       | How much       | Upper bound         |
|----|--------------------------------|---------------------|----------------|---------------------|
| 1  | A command enters a route       | the command         | T              | once                |
| 2  | A request above 2 MiB is sent  | its batch           | 1 s per 8 MiB  | once                |
| 3  | A keepalive or page names a    | its owner, in       | T              | the command's own   |
|    | command                        | flight and queued   |                | duration            |
| 4  | A reply queues behind a long   | the batches in      | T              | the long replies to |
|    | reply on its link              | flight              |                | earlier batches     |
| 5  | Progress                       | writes in flight    | T/4            | while it lasts      |
| 6  | Progress                       | bulk loads in flight| T              | while it lasts      |
| 7  | A batch leaves a backlog, or   | the batch           | T/4 or 4 batch | T after the batch   |
|    | then or on a detour gets a     |                     | times; T for a | was formed          |
|    | keepalive                      |                     | bulk load      |                     |
| 8  | A route has a backlog          | queued bulk loads   | no deadline    | while it lasts      |
| 9  | A backlog or progress stops    | queued bulk loads   | T              | granted within T of |
|    |                                |                     |                | the last progress   |
| 10 | The leader hands back a late   | bulk loads, which   | T              | granted within T/2  |
|    | batch                          | are queued again    |                | of the last progress|
| 11 | An overdue batch waits for     | a bulk load, or a   | until it is    | 1.5 T or T after it |
|    | locks                          | batch of a backlog  | recalled       | was formed          |
| 12 | A command is rerouted          | a bulk load, a read,| T              | once per rerouting  |
|    |                                | and those held back |                |                     |
|    |                                | behind the first    |                |                     |
| 13 | A deferred read waits for      | it, and the later   | T              | until its client    |
|    | client memory                  | ones of its client  |                | reads or closes     |
| 14 | A step of a transaction is     | the step            | the deadline of| at least 0.5 s or T;|
|    | sent on a lane                 |                     | its transaction| T if none is left   |
| 15 | A blocking pop times out       | its inquiry         | 5 minutes      | once                |
| 16 | The leader begins a command    | queued writes that  | 15/16 T, at    | while progress      |
|    |                                | it cannot hand back | the leader     | lasts               |

Rows 1, 2 and 4 belong to the engine (`rafterd/multiraft/routing/request_timeout.py`), row 13 to
`deferred_reads.py`, row 15 to `inquiry.py`, and row 16 to the leader's `KvQueue.report_queue`. That
also hands back any other queued write T/16 before its deadline, so that its client gets -BUSY and
not -TIMEOUT. Transactions have their own table: `rafter_kv/server/transactions/deadlines.py`.

So how long may a pipelined INCR wait behind slow scripts?

- Behind a script of its own connection: until that ends (row 3). `client.script_cpu_seconds`
  bounds this. The client asked for the wait, and an error would leave the script's outcome unknown.
- Behind one script of another connection: T, since nothing shows progress. It then gets -BUSY, or
  -TIMEOUT if it is already in the script's batch or entry, or in a later one (`bystanders.py`). A
  bulk load that was queued when progress stopped gets T once more (row 9).
- Behind a series of scripts, in a short pipeline: T, and then -BUSY if the router or the leader can
  still withdraw it. Otherwise it waits for as long as each script takes less than T/4 (row 5).
- Behind a series of scripts, in a bulk load: for as long as each takes less than T (rows 6 to 10),
  because Redis would have left it in the socket.

The tests of the rows:

1. test_time_counts_from_submission_also_behind_a_full_window
2. test_a_large_request_gets_time_to_be_decoded
3. test_unsent_commands_wait_only_if_they_are_of_the_same_connection
4. test_a_reply_behind_a_long_reply_on_its_link_is_neither_asked_for_nor_given_up
5. test_a_first_batch_that_outlasts_the_timeout_leaves_no_outcome_in_doubt
6. test_a_long_pipeline_waits_for_the_slow_scripts_of_another_client_in_its_batch
7. test_a_write_that_gets_its_lock_late_may_finish_behind_the_work_of_others
8. test_a_bulk_load_only_takes_its_time
9. test_a_bulk_load_outlasts_a_stall_that_is_shorter_than_the_timeout
10. test_long_pipelines_at_several_nodes_wait_for_each_others_slow_scripts
11. test_contended_loads_beside_a_distant_node_only_wait
12. test_a_bulk_load_outlasts_the_migration_of_its_own_slot
13. test_others_pass_a_read_that_waits_for_room_and_it_does_not_time_out
14. test_a_lock_wait_ends_before_the_deadline
15. test_an_inquiry_without_an_answer_ends_with_an_unknown_outcome
16. test_a_bulk_load_waits_even_if_its_first_batches_outlast_the_timeout
"""

from typing import Final, final

from rafter_core.sessions.completion import Completion
from rafter_kv.data.machine.steps import NOT_STARTED, transaction_start
from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource, Replies
from rafterd.kv_service.kv_route import KvBatch, KvRoute
from rafterd.kv_service.router.backlog import (
    BACKLOG_SHARE,
    GRACE_SHARE,
    are_others,
    has_backlog,
    is_loader,
)
from rafterd.multiraft.routing.outbound import OutboundBatch
from rafterd.multiraft.routing.requests import LATE_SHARE, Reply

ENTRY_SECONDS: Final = 0.5
"""Enough time for one log entry. A leader counts as busy for this long after a keepalive."""
_GRACE_BATCHES: Final = 4
_OWNER_SHARE: Final = 0.125
"""An owner stops being one when others have been named for this fraction of the timeout."""


@final
class Owners:
    """The connections and lanes of a router that may wait beyond their deadlines: rows 3 and 6."""

    __slots__ = ("_named", "_timeout_seconds")

    def __init__(self, timeout_seconds: float) -> None:
        self._timeout_seconds = timeout_seconds
        # Where and when each was last named.
        self._named: dict[object, tuple[KvRoute, float]] = {}

    def add(self, owner: object, route: KvRoute, now_seconds: float) -> None:
        """Record that the leader of a route works for a connection or a lane."""
        self._named[owner] = route, now_seconds
        route.named_seconds = now_seconds

    def add_waiting(self, owners: list[object], route: KvRoute, now_seconds: float) -> None:
        """Let connections wait like owners, while others are named for up to the timeout."""
        for owner in owners:
            self._named[owner] = route, now_seconds + (1 - _OWNER_SHARE) * self._timeout_seconds

    def has(self, owner: object) -> bool:
        """Return whether a connection or a lane may wait beyond its deadline."""
        return owner in self._named

    def expire(self, now_seconds: float) -> bool:
        """Forget those whose work has ended; return whether there were any before."""
        if not self._named:
            return False
        grace_seconds = _OWNER_SHARE * self._timeout_seconds
        self._named = {
            owner: (route, seconds)
            for owner, (route, seconds) in self._named.items()
            if seconds
            >= max(route.named_seconds - grace_seconds, now_seconds - self._timeout_seconds)
        }
        return True


# Long work ------------------------------------------------------------------------------------


def note_keepalive(
    outbound: KvBatch, reply: Reply, at: int, main: KvRoute, owners: Owners, now_seconds: float
) -> None:
    """Rows 5 to 7: take a keepalive or page for a position. `main` is the group's main route."""
    route = outbound.kv_route
    route.busy_seconds = outbound.sent_seconds = now_seconds
    if route.main is not None and not reply.results:
        start = transaction_start(outbound.batch.commands, at)
        if outbound.reported_at not in (-1, start):
            _note_progress(route, owners, now_seconds)
        outbound.reported_at = start
    # A batch may have spent its time behind locks, or behind a backlog of the same leader.
    if route.detour or has_backlog(main, outbound.formed_seconds):
        grant_time(outbound, now_seconds)


def _note_progress(route: KvRoute, owners: Owners, now_seconds: float) -> None:
    """Rows 5 and 6. Writes get some time, so that load leaves no outcome in doubt."""
    route.progress_seconds = now_seconds
    for each in route.outstanding:
        if not each.is_read:
            each.start_late(now_seconds + GRACE_SHARE * route.timeout.seconds)
    slots = {slot for each in route.outstanding for slot in each.slots}
    loaders = [slot.source for slot in slots if is_loader(slot)]
    if loaders:
        owners.add_waiting(loaders, route, now_seconds)
        for each in route.outstanding:
            each.prolong(now_seconds)


def note_owner(outbound: KvBatch, at: int, owners: Owners, now_seconds: float) -> bool:
    """Row 3: record the owner of the command at a position; return whether it has one.

    A position past the end stands for the work of others, and a shared commit has no owner.
    """
    route, slots = outbound.kv_route, outbound.slots
    slot = slots[at] if at < len(slots) else None
    if slot is None or (isinstance(slot, Replies) and slot.is_shared()):
        return False
    owners.add(route.lane if route.main is None else slot.source, route, now_seconds)
    return True


def keep_in_flight(outbound: KvBatch, owners: Owners, now_seconds: float) -> None:
    """Rows 3 and 4: prolong all batches of a route, since they would time out together."""
    route = outbound.kv_route
    route.busy_seconds = outbound.sent_seconds = now_seconds
    if route.main is not None or owners.has(route.lane):
        for each in route.outstanding:
            each.prolong(now_seconds)
        if route.main is None:
            route.queue.extend_deadlines()


def postpone_owners(route: KvRoute, owners: Owners, now_seconds: float) -> None:
    """Row 3: move the unsent commands of owners to the end of the queue, as if they arrived now."""
    if not route.outstanding or has_backlog(route, now_seconds):  # which has its own rules
        return
    first = route.outstanding[0]
    if first.due_seconds < first.deadline_seconds:
        route.queue.postpone_others([not owners.has(slot.source) for slot in route.queue.slots])


def count_unsendable(route: KvRoute, owners: Owners, now_seconds: float) -> int:
    """Count the first unsent commands that a busy leader could not hand back in time.

    They should fail now, while nothing was executed. Owners may wait.
    """
    if not _is_behind_long_work(route, now_seconds):
        return 0
    count = route.queue.count_due(now_seconds + route.timeout.seconds / LATE_SHARE)
    slots = route.queue.slots
    return next((at for at in range(count) if owners.has(slots[at].source)), count)


def overdue_reads(route: KvRoute, now_seconds: float) -> list[OutboundBatch]:
    """Return the overdue batches if they can fail alone; otherwise none, and the route times out.

    That holds for the first reads behind long work. A timeout would leave later writes in doubt.
    """
    if not _is_behind_long_work(route, now_seconds):
        return []
    batches = route.outstanding
    overdue = [each for each in batches if each.deadline_seconds <= now_seconds]
    are_first = len(overdue) < len(batches) and overdue == batches[: len(overdue)]
    return overdue if are_first and all(each.is_read for each in overdue) else []


def _is_behind_long_work(route: KvRoute, now_seconds: float) -> bool:
    """Return whether the leader has just sent keepalives on a route that is not a lane."""
    return route.main is not None and now_seconds < route.busy_seconds + ENTRY_SECONDS


# Backlogs and bulk loads ----------------------------------------------------------------------


def grant_time(outbound: KvBatch, now_seconds: float) -> None:
    """Row 7: give a batch that has queued time to finish, so that its outcome is not in doubt."""
    route = outbound.kv_route
    seconds = route.timeout.seconds
    if not is_loader(outbound.slots[0]):
        seconds = min(seconds, max(GRACE_SHARE * seconds, _GRACE_BATCHES * route.batch_seconds))
    outbound.start_late(min(now_seconds + seconds, outbound.formed_seconds + route.timeout.seconds))


def refuse_due(route: KvRoute, now_seconds: float) -> None:
    """Row 8: refuse the commands of a backlog that are nearly due, except those of bulk loads."""
    queue, timeout_seconds = route.queue, route.timeout.seconds
    reserve_seconds = max(route.batch_seconds / 2, timeout_seconds / LATE_SHARE)
    late_count = queue.count_due(now_seconds + min(reserve_seconds, GRACE_SHARE * timeout_seconds))
    if late_count:
        queue.fail_chosen(are_others(queue.slots[:late_count]), NOT_STARTED)


def postpone_loaders(route: KvRoute) -> None:
    """Rows 8 to 10: move bulk loads to the end of the queue, with the whole timeout."""
    route.queue.postpone_others(are_others(route.queue.slots))


def carry_over(route: KvRoute, now_seconds: float) -> None:
    """Row 9: renew the deadlines that bulk loads have used up while their leader made progress.

    It may be stalled or lost by now, and they wait for that about as long as a new command would.
    """
    queue, end_seconds = route.queue, route.progress_seconds + route.timeout.seconds
    if now_seconds < end_seconds:
        worn_count = queue.count_due(end_seconds - GRACE_SHARE * route.timeout.seconds)
        if False in are_others(queue.slots[:worn_count]):
            postpone_loaders(route)


def requeue_late(late: KvBatch, tickets: dict[int, OutboundBatch], now_seconds: float) -> bool:
    """Row 10: queue the batches of a route again, if the leader has handed back a bulk load.

    None of them was executed, since they follow a gap in their session. Returns whether it did.
    """
    route = late.kv_route
    batches = route.outstanding
    is_moving = now_seconds < route.progress_seconds + BACKLOG_SHARE * route.timeout.seconds
    if not is_moving or late.unresolved or late is not batches[0]:
        return False
    if any(each.poisoned or each.is_local for each in batches):
        return False
    if not any(False in are_others(each.slots) for each in batches):
        return False
    while batches:
        outbound = batches.pop()
        del tickets[outbound.ticket]
        queue = outbound.as_queue()
        queue.set_deadline(outbound.due_seconds)
        route.queue.put_first(queue, are_recalled=True)
    route.queue.fail_chosen(are_others(late.slots), NOT_STARTED)
    postpone_loaders(route)
    return True


def awaits_recall(route: KvRoute, now_seconds: float) -> bool:
    """Row 11: return whether overdue batches that wait for locks may go on waiting.

    The leader hands them back once the batches before them have run, so their outcome is known.
    """
    first, timeout_seconds = route.batches[0], route.timeout.seconds
    if route.main is None or now_seconds >= route.locked_seconds + GRACE_SHARE * timeout_seconds:
        return False
    end_seconds = first.formed_seconds + timeout_seconds
    if False in are_others(first.slots):  # a recall from a distant leader outlasts the reserve
        return now_seconds < end_seconds + BACKLOG_SHARE * timeout_seconds
    return has_backlog(route.main, first.formed_seconds) and now_seconds < end_seconds


# Rerouting and lanes --------------------------------------------------------------------------


def rerouted_deadline(source: CommandSource, deadline_seconds: float) -> float:
    """Row 12: return the deadline of a command whose slot has moved; 0 starts a new one."""
    return 0.0 if source.only_waits else deadline_seconds


def lane_deadline(slot: Completion, timeout_seconds: float, now_seconds: float) -> float:
    """Row 14: return when to give up a request on a lane."""
    wanted_seconds = slot.deadline_seconds() if isinstance(slot, Replies) else 0.0
    if wanted_seconds <= now_seconds:
        return now_seconds + timeout_seconds
    return max(wanted_seconds, now_seconds + min(timeout_seconds, ENTRY_SECONDS))
