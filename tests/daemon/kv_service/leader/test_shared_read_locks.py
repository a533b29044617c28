"""A locked key holds up only its own readers, although reads share their rounds."""

from tests.daemon.lock_bench import ThreeGroupBench


def test_a_read_that_shares_a_round_with_a_locked_key_is_answered_while_the_lock_lasts() -> None:
    bench = ThreeGroupBench()
    bench.results(bench.transact([b"MGET", b"a", b"b", b"c"]))
    bench.lock(7, "b")
    locked = bench.transact([b"MGET", b"b", b"c"])
    for _ in range(2):
        others = [bench.transact([b"MGET", key, b"c"]) for key in (b"{b}free", b"a")]
        assert [bench.results(each) for each in others] == [[[None, None]]] * 2
    assert locked.waiting
    bench.send_step("FINISH 7 1")
    assert bench.results(locked) == [[b"10", None]]
