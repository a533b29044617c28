"""Results that are awaited beyond the router's timeout."""

from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource, Replies
from rafterd.kv_service.router.inquiry import INQUIRY_SECONDS, NO_OP, take_over
from rafterd.kv_service.router_errors import NO_LEADER, UNKNOWN_OUTCOME
from rafterd.multiraft.routing.requests import ReplyStatus
from tests.daemon.router_bench import GROUP, TIMEOUT_SECONDS, RouterBench, leading, only

POP = [b"BLPOP", b"q", b"0"]


class Pop(Replies):
    def __init__(self, bench: RouterBench) -> None:
        super().__init__(CommandSource(False), 1)
        bench.router.submit(GROUP, POP, True, self, 0)

    def needs_outcome(self) -> bool:
        return True

    def complete(self) -> None:
        pass


def test_batches_after_the_last_pop_are_not_repeated() -> None:
    bench = leading()
    pop = Pop(bench)
    bench.round()
    bench.send("SET a 1")
    (again,) = take_over(bench.router._routes[GROUP], 1, 7, 0.0).outstanding
    assert (again.ticket, again.batch.commands, again.pending_replies()) == (8, [POP], [pop])


def test_only_the_pop_is_repeated_under_the_old_numbers() -> None:
    bench = leading()
    before, beside, pop = bench.send("SET a 1"), bench.submit("GET a", "SET b 1"), Pop(bench)
    first = bench.round()
    again = bench.tick(TIMEOUT_SECONDS) + bench.tick()
    assert before.replies + beside.replies == [UNKNOWN_OUTCOME] * 3
    assert [each.names for each in again] == [each.names for each in first]
    assert [each.commands for each in again] == [[[*NO_OP]], [[*NO_OP], [*NO_OP], POP]]
    bench.reply(again[0].request)
    bench.reply(again[1].request, ReplyStatus.DUPLICATE, [b"1", "+OK", [b"q", b"job"]])
    assert (pop.replies, pop.waiting) == ([[b"q", b"job"]], 0)
    assert bench.is_empty


def test_a_rejected_pop_needs_no_inquiry() -> None:
    bench = leading()
    pop = Pop(bench)
    bench.reply(only(bench.round()).request, ReplyStatus.NOT_LEADER, term=5)
    bench.tick(TIMEOUT_SECONDS)
    assert pop.replies == [NO_LEADER]


def test_an_inquiry_without_an_answer_ends_with_an_unknown_outcome() -> None:
    bench = leading()
    pop = Pop(bench)
    bench.round()
    again = only(bench.tick(TIMEOUT_SECONDS) + bench.tick())
    bench.reply(again.request, ReplyStatus.NOT_LEADER, term=5)
    bench.tick(INQUIRY_SECONDS - 1)
    assert pop.waiting
    bench.tick(1)
    assert pop.replies == [UNKNOWN_OUTCOME]
    assert bench.is_empty
