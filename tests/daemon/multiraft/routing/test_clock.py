import time

import pytest

from rafter_storage.portable import elapsed_seconds
from rafterd.multiraft.routing.clock import BELIEVED_MILLISECONDS, Clock
from tests.daemon.multiraft.routing.clocks import HOUR, NOON, Hands


def test_wall_clock_time_is_that_of_the_machine() -> None:
    clock = Clock(time.time, elapsed_seconds)
    assert abs(clock.epoch_ms + clock.elapsed_ms() - time.time() * 1000) < 60_000


def test_a_leap_counts_only_when_it_has_lasted() -> None:
    hands = Hands()
    hands.ahead = HOUR
    assert not any(hands.poll(BELIEVED_MILLISECONDS))
    assert hands.error == 0
    assert any(hands.poll(1000))
    assert hands.error == HOUR


def test_a_clock_that_is_wrong_for_a_moment_changes_nothing() -> None:
    hands = Hands()
    for ahead in (HOUR, 0, -HOUR, 0, 2 * HOUR, HOUR, 0):
        hands.ahead = ahead
        assert not any(hands.poll(BELIEVED_MILLISECONDS * 3 // 4))
        assert hands.error == 0


def test_small_corrections_apply_at_once_and_are_not_jumps() -> None:
    hands = Hands()
    hands.ahead = -300
    assert hands.poll(100) == [False]
    assert hands.error == -300


def test_one_wrong_clock_of_three_does_not_count_whichever_it_is() -> None:
    for wrong in range(3):
        hands = Hands()
        errors = [HOUR if node == wrong else 0 for node in range(3)]
        hands.ahead = errors[0]
        hands.poll(2 * BELIEVED_MILLISECONDS)
        for _ in range(4):
            for node in (1, 2):
                hands.clock.hear(node, NOON + hands.elapsed + errors[node])
            assert hands.error == 0
            hands.poll(BELIEVED_MILLISECONDS)
            assert hands.error == 0


def test_a_new_node_adopts_peer_time_at_once_and_later_changes_after_a_delay() -> None:
    hands = Hands()
    hands.ahead = HOUR
    hands.poll(2 * BELIEVED_MILLISECONDS)
    hands.clock.hear(2, NOON + hands.elapsed)
    assert hands.error == 0
    assert hands.poll(100) == [True]
    hands.clock.hear(2, NOON + hands.elapsed - HOUR)
    assert not any(hands.poll(1000))
    assert hands.error == 0


def test_the_time_of_a_silent_node_expires() -> None:
    hands = Hands()
    hands.clock.hear(2, NOON + hands.elapsed)
    hands.ahead = HOUR
    hands.poll(BELIEVED_MILLISECONDS)
    assert hands.error == 0
    hands.poll(BELIEVED_MILLISECONDS + 1000)
    assert hands.error == HOUR
    hands.clock.hear(2, NOON + hands.elapsed)
    assert hands.error == 0, "it is as new"


@pytest.mark.parametrize("error_ms", [HOUR, -HOUR])
@pytest.mark.parametrize("is_own_wrong", [False, True])
def test_of_two_clocks_the_one_nearer_to_the_log_counts(error_ms: int, is_own_wrong: bool) -> None:
    hands = Hands()
    hands.ahead = error_ms if is_own_wrong else 0
    hands.poll(2 * BELIEVED_MILLISECONDS)
    hands.clock.log_epoch_ms = NOON - HOUR // 3
    hands.clock.hear(2, NOON + hands.elapsed + error_ms - hands.ahead)
    assert (hands.error, hands.clock.error_ms) == (0, hands.ahead)


def test_the_group_time_of_a_silent_shard_expires() -> None:
    hands = Hands()
    hands.clock.hear_group_time(2, 0, NOON + hands.elapsed - HOUR)
    hands.poll(BELIEVED_MILLISECONDS)
    assert hands.clock.group_epochs_ms() == [NOON - HOUR]
    hands.poll(100)
    assert hands.clock.group_epochs_ms() == []
