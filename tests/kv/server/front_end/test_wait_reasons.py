"""The list of wait reasons, the -BUSY replies in the source and the manual agree."""

import re
from pathlib import Path

from rafter_kv.server.front_end.in_flight.reply_slot import TOO_LARGE_TO_SHARE
from rafter_kv.server.front_end.wait_reasons import (
    BUSY_REPLIES,
    LABELS,
    WaitReason,
    reason_of_refusal,
)
from rafterd.kv_service.router_errors import REPLIES

ROOT = Path(__file__).parents[4]


def test_the_reference_has_each_reason_with_its_replies_in_order():
    page = (ROOT / "docs/reference/wait-reasons.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\| `(\w+)` \|.+\|.+\|(.*)\|$", page, re.MULTILINE)
    assert [(name, re.findall("`(.+?)`", replies)) for name, replies in rows] == [
        (LABELS[reason.value], [text for text, its in BUSY_REPLIES.items() if its is reason])
        for reason in WaitReason
    ]
    assert [reason.value for reason in WaitReason] == [*range(len(LABELS))]


def test_every_busy_reply_has_a_reason():
    replies = {str(reply) for reply in REPLIES.values() if reply.startswith("-BUSY ")}
    for path in [*ROOT.glob("rafter_kv/**/*.py"), *ROOT.glob("rafterd/**/*.py")]:
        replies.update(re.findall(r'"(-BUSY [^"]+)"', path.read_text(encoding="utf-8")))
    replies.remove(TOO_LARGE_TO_SHARE)  # no client gets it: the read is repeated alone
    assert [reply for reply in replies if reason_of_refusal(reply) is None] == []
    assert [text for text in BUSY_REPLIES if f"-BUSY {text}" not in "".join(replies)] == []


def test_an_error_of_a_script_has_no_reason():
    assert reason_of_refusal("-BUSY with my own work") is None
