"""Hypothesis strategies for the records of the cluster map."""

from __future__ import annotations

from typing import Any

from hypothesis import strategies as st

from rafterd.cluster_map.records import NodeRecord

ports = st.integers(0, 65535)
hosts = st.text(max_size=20)
records = st.builds(
    NodeRecord,
    node=st.integers(1, 65535),
    incarnation=st.integers(0, (1 << 64) - 1),
    host=hosts,
    base_port=ports,
    shards=st.integers(0, 1024),
    client_host=hosts,
    client_port=ports,
)
words = st.integers(0, (1 << 64) - 1)
node_ids = st.integers(1, 65535)
group_lists = st.lists(st.integers(0, 16383), max_size=4)
RECORD: list[Any] = [1, 5, "host", 17379, 1, "client", 7379]
