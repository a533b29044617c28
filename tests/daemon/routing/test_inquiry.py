"""Results that are awaited beyond the router's timeout."""

from rafter_kv.front_end.reply_slot import CommandSource, Replies
from rafterd.routing.inquiry import take_over
from tests.daemon.router_bench import GROUP, RouterBench, leading

POP = [b"BLPOP", b"q", b"0"]


class Pop(Replies):
    def __init__(self, bench: RouterBench) -> None:
        super().__init__(CommandSource(False), 1)
        bench.router.submit(GROUP, POP, True, self, 0)

    def needs_outcome(self) -> bool:
        return True

    def complete(self) -> None:
        pass


def test_batches_behind_the_last_pop_are_not_repeated() -> None:
    bench = leading()
    pop = Pop(bench)
    bench.round()
    bench.send("SET a 1")
    (again,) = take_over(bench.router._routes[GROUP], 1, 7, 0.0).outstanding
    assert (again.ticket, again.batch.commands, again.slots) == (8, [POP], [pop])
