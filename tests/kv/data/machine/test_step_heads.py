"""What the head of a batch says, with and without decoding it."""

import pytest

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
        ("#TOGETHER, #MIGRATE 5", steps.CommitStep, False),
    ],
)
def test_the_predicates_agree_with_the_decoder(text, kind, is_undecided):
    commands = batch(text)
    step = steps.decode_unit(commands) if steps.is_unit(commands) else None
    assert type(step) is kind
    assert steps.is_commit_step(commands) == isinstance(step, steps.CommitStep)
    assert steps.is_finish(commands) == isinstance(step, steps.FinishStep)
    assert steps.is_undecided(commands) == is_undecided


def test_a_unit_has_a_token_for_each_watched_key():
    unit = steps.decode_unit(batch("#TOGETHER 0 a 7 3 a 8, SET a 1"))
    assert unit.watch_tokens() == {(0, b"a"): b"7", (3, b"a"): b"8"}
