"""The litmus of the rings, in short; `make litmus` runs a million rounds."""

import multiprocessing

import pytest

from rafter_transport import ring
from rafter_transport.ring_pair import is_supported
from tests.transport import litmus

pytestmark = pytest.mark.skipif(not is_supported(), reason="no rings on this machine")


@pytest.mark.slow
def test_no_wake_up_is_lost_and_no_frame_torn(capsys: pytest.CaptureFixture[str]) -> None:
    assert litmus.main(["--rounds", "20000", "--seed", "1"]) == 0
    assert capsys.readouterr().out.splitlines()[-1] == "20000 rounds, 0 lost, 0 torn"


@pytest.fixture
def let_producer_push(monkeypatch):
    """Hold the producer back until the consumer's process calls the result, whatever the timing."""
    allowed, pushed = multiprocessing.Event(), multiprocessing.Event()

    def produce(player, _rounds):
        player.leave(litmus.PRODUCER_WORD)
        assert allowed.wait(60)
        player.push_or_sleep(player.frame(0))
        pushed.set()

    def allow():
        allowed.set()
        assert pushed.wait(60)

    monkeypatch.setattr(litmus, "PHASES", [(produce, *litmus.PHASES[0][1:])])
    monkeypatch.setattr(litmus, "SLEEP_SECONDS", 0.05)
    monkeypatch.setattr(litmus, "GRACE_SECONDS", 0.01)
    return allow


@pytest.mark.parametrize(("wake", "status"), [(ring._wake, 0), (lambda *_: False, 1)])
def test_a_missing_wake_up_is_detected(monkeypatch, let_producer_push, wake, status):
    prepare_sleep = ring.RingConsumer.prepare_sleep

    def sleep_before_the_push(consumer):
        assert prepare_sleep(consumer)
        let_producer_push()
        return True

    monkeypatch.setattr(ring.RingConsumer, "prepare_sleep", sleep_before_the_push)
    monkeypatch.setattr(ring, "_wake", wake)
    assert litmus.main(["--rounds", "1"]) == status


def test_a_consumer_that_sets_its_flag_too_late_is_detected(monkeypatch, let_producer_push):
    monkeypatch.setattr(litmus, "_widen_race", let_producer_push)
    assert litmus.main(["--rounds", "1", "--looking-early"]) == 1


def test_a_damaged_frame_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    whole = litmus.Player.frame

    def frame(player: litmus.Player, number: int) -> bytes:
        return whole(player, number)[: 16 + (player.next_number == 0)]

    monkeypatch.setattr(litmus.Player, "frame", frame)
    assert litmus.main(["--rounds", "50", "--seed", "1"]) == 1


def test_a_run_that_does_not_end_is_ended() -> None:
    assert litmus.main(["--rounds", "20000", "--seconds-max", "0"]) == 2
