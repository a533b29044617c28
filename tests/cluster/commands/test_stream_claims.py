"""Blocking XREADGROUP CLAIM is served as soon as a pending entry can be claimed."""

from contextlib import closing

import pytest

from rafter_core.features import FEATURE_LEVEL
from tests.cluster.kit import Cluster
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for


@pytest.mark.slow
@pytest.mark.parametrize(
    "cause",
    [
        "XNACK KEY g FAIL IDS 1 1",
        "XCLAIM KEY g a 0 1 IDLE 600000",
        "XCLAIM KEY g a 0 1 IDLE 599800",
        "XADD KEY 3 f v",
    ],
)
def test_a_blocked_consumer_is_served(three_nodes: Cluster, cause: str) -> None:
    for number in (1, 2):
        node, key = three_nodes[number], f"claims:{number}:{cause.replace(' ', '')}"
        wait_for(lambda: node.metric("rafter_feature_level") == FEATURE_LEVEL, "level")  # noqa: B023
        with (
            closing((writer := RawClient(node.client_port)).socket),
            closing((reader := RawClient(node.client_port)).socket),
        ):
            lines = ["XADD KEY 1 f v", "XADD KEY 2 f v", "XGROUP CREATE KEY g 2"]
            lines += ["XCLAIM KEY g a 0 1 FORCE", "XCLAIM KEY g a 0 2 FORCE IDLE 700000"]
            for line in [*lines, "XDEL KEY 2"]:
                writer.command(*line.replace("KEY", key).encode().split())
            read = f"XREADGROUP GROUP g b BLOCK 0 CLAIM 600000 STREAMS {key} >"
            reader.send(request(*read.encode().split()))
            asking = (b"XINFO", b"CONSUMERS", key.encode(), b"g")
            wait_for(lambda: b"\r\nb\r\n" in writer.command(*asking), "it has tried")  # noqa: B023
            writer.command(*cause.replace("KEY", key).encode().split())
            assert (b"3-0" if cause.startswith("XADD") else b"1-0") in reader.reply()
