"""Leaders accept only well-formed requests for scripts from other processes."""

import pytest

from rafter_core.sessions.batch import BatchError
from rafter_kv.data.machine.batch_rules import check_commands
from rafter_kv.data.script_requests import has_scripts

CALL = "#CALL 1 2 0 3 0"


def batch(text: str) -> list[tuple[bytes, ...]]:
    return [tuple(line.split()) for line in text.replace("#", "RAFTER.").encode().split(b",")]


@pytest.mark.parametrize(
    "text",
    [
        "#OPEN 1 0 0 a b", "#RENEW 1 0", "#CLOSE 1 2", "#KILL 1", "@3 #RUN u EVALSHA_RO x 0",
        f"{CALL}, #TOGETHER 0 a t, @1 SET a 1, GET a, PUBLISH c m, #RUN u EVAL x 0",
    ],
)  # fmt: skip
def test_well_formed_requests_are_accepted(text: str) -> None:
    check_commands(batch(text), False)


@pytest.mark.slow
@pytest.mark.parametrize("is_write", [False, True])
@pytest.mark.parametrize(
    "text",
    [
        "#RUN", "#RUN u", "@1 #RUN u", "#RUN u EVAL x", "#RUN u GET a", "#RUN u #RUN u EVAL x 0",
        "#CALL 1 2", "#CALL 1 2 0 x 0", "#OPEN -1 0 0", "#KILL", f"#KILL {'9' * 50}", "@1 #KILL 1",
        "#CLOSE 1 2, GET a", f"GET a, {CALL}", f"{CALL}, {CALL}", f"{CALL}, SET a", "PUBLISH c m",
        f"{CALL}, PUBLISH c", f"{CALL}, #EFFECTS 1 x x", "#EFFECTS 1 x x", "#SEEDED 1 SPOP a",
        f"{CALL}, #WATCH a", f"{CALL}, #HOLD 1 1 0 0", f"{CALL}, #TRANSACTION 1, GET a",
        f"{CALL}, EVAL x 0", f"{CALL}, #PREPARED 1", "#PREPARED 1", "@0 #RUN u EVAL x 0",
        "#TOGETHER, #DECIDE 1, #PREPARED 1, SET a 1",
    ],
)  # fmt: skip
def test_malformed_requests_are_refused(text: str, is_write: bool) -> None:
    with pytest.raises(BatchError):
        check_commands(batch(text), is_write)


@pytest.mark.parametrize(("text", "is_write"), [("#RUN u EVAL x 0", False), (CALL, True)])
def test_a_request_of_the_other_kind_is_refused(text: str, is_write: bool) -> None:
    check_commands(batch(text), not is_write)
    with pytest.raises(BatchError):
        check_commands(batch(text), is_write)


@pytest.mark.parametrize("last", ["SET a", "GET a b", "@1 SET a", "NONE a b"])
def test_a_repeated_form_does_not_hide_a_malformed_command(last: str) -> None:
    check_commands(batch("SET a b, SET c d, @1 SET e f"), True)
    for first in ("SET a b, SET c d", "@1 INCR a, @1 INCR b"):
        with pytest.raises(BatchError):
            check_commands(batch(f"{first}, {last}"), True)


def test_a_script_is_recognized_in_any_database_and_not_by_a_key() -> None:
    assert has_scripts(batch("GET a, @15 #RUN u EVAL x 0"))
    assert not has_scripts(batch("GET #RUN, @1 GET #RUN, DBSIZE"))
