"""MSETEX on a real node whose slots are migrating."""

from contextlib import closing
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.kit import running_cluster
from tests.cluster.resharding import reshard_state, wait_for_level_2
from tests.cluster.workload import connect

KEYS = "abcdefgh"


@pytest.mark.long
def test_all_keys_get_one_value_and_one_deadline_while_slots_move(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, shards=2, groups=1) as cluster:
        wait_for_level_2(cluster)
        client: Any = connect(cluster[1].client_port)

        def write_and_check(value: int) -> None:
            pairs = [word for key in KEYS for word in (key, value)]
            pipeline = client.pipeline(transaction=bool(value % 2))
            pipeline.execute_command("MSETEX", len(KEYS), *pairs, "XX", "EX", 999)
            pipeline.execute_command("MSETEX", 2, "new", 0, "a", 0, "NX")
            pipeline.mget("new", *KEYS)
            for key in KEYS:
                pipeline.pexpiretime(key)
            written, refused, values, *deadlines = pipeline.execute()
            assert (written, refused, values) == (1, 0, [None] + [b"%d" % value] * len(KEYS))
            assert max(deadlines) == min(deadlines) > 0

        with closing(client):
            client.mset(dict.fromkeys(KEYS, 0))
            numbers = count(1)
            for groups in (4, 2):
                client.execute_command("RAFTER.RESHARD", groups)
                while reshard_state(client)[b"running"]:
                    write_and_check(next(numbers))
                assert not reshard_state(client)[b"error"]
            assert next(numbers) > 2
