"""Log events as plain logging shows them, in programs that know nothing of rafter."""

import logging
import pickle

import pytest

from rafter_core.log_event import LogEvent


def test_plain_logging_shows_the_facts_after_the_name(caplog: pytest.LogCaptureFixture) -> None:
    logging.getLogger("rafter.x").warning(LogEvent("leader changed", group=3, leader=2, term=5))
    assert caplog.messages == ["leader changed group=3 leader=2 term=5"]


def test_an_event_without_facts_is_its_name() -> None:
    assert str(LogEvent("disk is 100% full")) == "disk is 100% full"


def test_a_fact_may_be_called_name() -> None:
    assert str(LogEvent("set", name="x")) == "set name=x"


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ("a b", 'x="a b"'),
        ("", 'x=""'),
        ("a=b", 'x="a=b"'),
        ("a\ny=1", 'x="a\\ny=1"'),
        ("\x9b31m", 'x="\\u009b31m"'),
        ("größe", "x=größe"),
        (OSError(28, "No space left"), 'x="[Errno 28] No space left"'),
        (None, "x=None"),
    ],
)
def test_no_value_looks_like_another_fact(value: object, text: str) -> None:
    assert str(LogEvent("event", x=value)) == f"event {text}"


def test_no_text_is_made_below_the_level_of_the_logger() -> None:
    class Unprintable:
        def __str__(self) -> str:
            raise AssertionError("a text was made")

    logger = logging.getLogger("rafter.x")
    logger.setLevel(logging.WARNING)
    try:
        logger.info(LogEvent("event", x=Unprintable()))
    finally:
        logger.setLevel(logging.NOTSET)


def test_an_event_can_be_sent_to_another_process() -> None:
    event = pickle.loads(pickle.dumps(LogEvent("event", x=1)))
    assert (event.name, event.facts) == ("event", {"x": 1})
