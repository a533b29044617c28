"""Renews docs/status-page.png: `python -m tests.cluster.status_picture`. It needs Chromium.

Chromium takes screenshots in virtual time, so the page replays statuses that a node has served.
"""

import itertools
import json
import re
import tempfile
import time
from pathlib import Path

from tests.cluster import browser
from tests.cluster.kit import Node, running_cluster
from tests.cluster.workload import connect
from tests.support.repository import ROOT
from tests.support.waiting import wait_for

PICTURE = ROOT / "docs" / "status-page.png"
WIDTH = 960
SECONDS = 15


def statuses_under_load(node: Node) -> list[object]:
    """Write keys, and return the node's status after each second."""
    statuses, numbers = [], itertools.count()
    with connect(node.client_port) as client:
        for _ in range(SECONDS):
            end = time.monotonic() + 1
            while time.monotonic() < end:
                client.set(f"session:{next(numbers)}", "x" * 500)
            statuses.append(json.loads(node.http("/status.json")[1]))
    return statuses


def main() -> None:
    """Photograph the whole page of a cluster that has lost one of three nodes."""
    zones = {node: {"node": f'zone = "{zone}"'} for node, zone in enumerate("abc", 1)}
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        named = {"cluster": 'name = "shop"'}
        with running_cluster(directory, groups=2, extra=named, extra_of_node=zones) as cluster:
            node = cluster[1]
            wait_for(lambda: "Healthy" in node.http("/status.json")[1], "all nodes are known")
            cluster[3].terminate()
            page, statuses = node.http("/")[1], statuses_under_load(node)
        replay = f"""
            {json.dumps(statuses)}.forEach(show);
            document.title = document.documentElement.offsetHeight;
        """
        file = directory / "page.html"
        file.write_text(page.replace("\npoll();", replay), "utf-8")
        shown = browser.render(file.as_uri(), directory, f"--window-size={WIDTH},2000")
        (height,) = re.findall(r"<title>(\d+)</title>", shown)
        options = f"--window-size={WIDTH},{height}", "--hide-scrollbars", f"--screenshot={PICTURE}"
        browser.render(file.as_uri(), directory, *options)


if __name__ == "__main__":
    main()
