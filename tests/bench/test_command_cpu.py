import os

import pytest

from bench.command_cpu import CASES, Server, compare, data
from tests.cluster.workload import connect
from tests.kv.fake_front_end import FakeFrontEnd, serving


def test_every_case_finds_its_data_and_different_replies_are_reported() -> None:
    with (
        serving(FakeFrontEnd(1)) as fake,
        connect(fake.port) as client,
        connect(fake.port) as other,
    ):
        full, empty = Server(client, [os.getpid()]), Server(other, [os.getpid()])
        empty.run(["SELECT 1"])
        for command in data(200):
            full.client.execute_command(*command)
        full.run(["GEOADD places 10 50 centre"])
        for name, lines in CASES.items():
            assert all(full.run(lines[-1:])), name
        assert all(figure.value > 0 for figure in compare("SORT", full, full, 1, 0.01))
        with pytest.raises(RuntimeError, match="differs"):
            compare("SORT", full, empty, 1, 0.01)
