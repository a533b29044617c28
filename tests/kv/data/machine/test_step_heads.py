"""What the head of a batch says, with and without decoding it."""

import pytest

from rafter_kv.data.machine import direct_requests as direct
from rafter_kv.data.machine import steps


def batch(text):
    return [each.split() for each in text.replace("#", "RAFTER.").encode().split(b",")]


@pytest.mark.parametrize(
    ("text", "kind", "is_undecided"),
    [
        ("SET a 1", type(None), True),
        ("#TRANSACTION 1, SET a 1", type(None), True),
        ("#TOGETHER", steps.Unit, True),
        ("#TOGETHER 0 a 7, SET a 1", steps.Unit, True),
        ("#TOGETHER, #HOLD 5 1 0 0, SET a 1", steps.HoldStep, True),
        ("#TOGETHER, #DECIDE 5 2, #PREPARED 9", steps.DecideStep, True),
        ("#TOGETHER, #FINISH 5 2, #TIMING 3 0", steps.FinishStep, False),
        ("#TOGETHER, #RESOLVE 5 2", steps.ResolveStep, False),
        ("#TOGETHER, #FORGET 5 7", steps.ForgetStep, False),
        ("#TOGETHER, #MIGRATE 5", steps.MigrateStep, False),
    ],
)
def test_the_predicates_agree_with_the_decoder(text, kind, is_undecided):
    commands = batch(text)
    step = steps.decode_unit(commands) if steps.is_unit(commands) else None
    assert type(step) is kind
    assert steps.is_commit_step(commands) == isinstance(step, steps.CommitStep)
    assert steps.is_finish(commands) == isinstance(step, steps.FinishStep)
    assert steps.is_undecided(commands) == is_undecided


@pytest.mark.parametrize(
    ("text", "kind", "fields"),
    [
        (
            "#HOLD 5 2 1 3",
            steps.HoldStep,
            {"number": 5, "coordinator": 2, "may_wait": False, "read_count": 3},
        ),
        ("#DECIDE 5 2 3", steps.DecideStep, {"number": 5, "participants": [2, 3]}),
        ("#FINISH 5 2", steps.FinishStep, {"number": 5, "ending": steps.Ending.UNAWAITED}),
        ("#RESOLVE 5 2", steps.ResolveStep, {"number": 5, "participant": 2}),
        ("#FORGET 5 7", steps.ForgetStep, {"numbers": [5, 7]}),
        ("#MIGRATE 5", steps.MigrateStep, {"number": 5}),
        ("#OPEN 5 1 0 a", direct.Open, {"number": 5, "may_wait": True, "keys": [b"a"]}),
        ("#OPEN 5 0 0", direct.Open, {"number": 5, "may_wait": False, "keys": []}),
        ("#OPEN 5 0 1", direct.Open, {"number": 5, "may_wait": False, "keys": None}),
        (
            "#CALL 5 6 1 8 9",
            direct.Call,
            {"number": 5, "token": 6, "long_kind": 1, "wall_ms": 8, "age_ms": 9},
        ),
        ("#RENEW 5 1", direct.Renew, {"number": 5, "long_kind": 1}),
        ("#CLOSE 5 6", direct.Close, {"number": 5, "token": 6}),
        ("#KILL 2", direct.Kill, {"long_kind": 2}),
        ("#LEASE 5 7", direct.Lease, {"numbers": [5, 7]}),
        ("#RECALL 2", direct.Recall, {"attempt": 2}),
        ("#AWAITED 3", direct.Awaited, {"count": 3}),
        ("#READINDEX 3 0 a", direct.ReadIndex, {"count": 3, "used": [b"0", b"a"]}),
        (
            "#EXECUTE 4 2 1 x",
            direct.Execute,
            {"epoch": 4, "lease_seconds": 2, "expects_conflict": True, "packed_round": b"x"},
        ),
    ],
)
def test_each_type_writes_and_reads_the_released_words(text, kind, fields):
    (command,) = batch(text)
    assert kind.encode(**fields) == command
    decoded = kind([[steps.TOGETHER], command] if issubclass(kind, steps.Unit) else command)
    assert {name: getattr(decoded, name) for name in fields} == fields


def test_a_unit_has_a_token_for_each_watched_key():
    unit = steps.decode_unit(batch("#TOGETHER 0 a 7 3 a 8, SET a 1"))
    assert unit.watch_tokens() == {(0, b"a"): b"7", (3, b"a"): b"8"}
