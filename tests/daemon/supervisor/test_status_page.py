"""The document behind the status page."""

import json
import time

import msgspec

from rafterd.config.loading import load_config
from rafterd.multiraft.shared import SharedState
from rafterd.supervisor.status_page import STALE_SECONDS, StatusPage


def test_a_stale_status_is_withheld_and_a_new_one_requested() -> None:
    shared = SharedState(1, 1)
    page = StatusPage(load_config().config, shared)
    reply = {b"nodes": [{b"id": 2, b"state": b"unreachable"}]}
    shared.status.write(msgspec.msgpack.encode([time.monotonic() - STALE_SECONDS, 0, reply]))
    assert json.loads(page.document().body)["cluster"] is None
    assert shared.status.take_request()
    shared.status.write(msgspec.msgpack.encode([time.monotonic() + 60, 0, reply]))
    assert json.loads(page.document().body)["cluster"]["problems"] == ["node 2 is down"]
