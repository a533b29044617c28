"""The reports of relocated commits, in the form that all releases exchange."""

from typing import Any

import pytest

from rafter_kv.results import CHANGED
from rafter_kv.server.transactions.execution_reports import (
    Declined,
    Executed,
    MemberReport,
    Report,
    decode_report,
    encode_report,
)
from rafter_kv.server.transactions.outcomes import WATCH_FAILED

WORKSPACES = [7, 2, [[2, 11, True]], []]


@pytest.mark.parametrize(
    ("report", "sent"),
    [
        (Declined.NOT_NOW, []),
        (Declined.LARGE_RESULTS, [None]),
        (WATCH_FAILED, ["WATCH_FAILED", CHANGED]),
        (
            Executed(
                WORKSPACES, 3, [MemberReport(1, "+OK", [5]), None, MemberReport(0, "-NO", None)]
            ),
            [WORKSPACES, 3, [[1, "+OK", [5]], [], [0, "-NO", None]]],
        ),
        (
            Executed(WORKSPACES, 1, [MemberReport(0, "+OK", [5], [9], may_publish=False)]),
            [WORKSPACES, 1, [[0, "+OK", [5], [9], False]]],
        ),
    ],
)
def test_a_report_keeps_its_released_form(report: Report, sent: list[Any]) -> None:
    assert encode_report(report) == sent
    assert decode_report(sent) == report
    assert encode_report(decode_report(sent)) == sent
