"""A script of SCRIPT LOAD outlasts those of EVAL, wherever these run."""

import pytest

from rafter_kv.data.state.scripts import SCRIPT_BYTES_MAX, script_name
from tests.kv.server.transactions.kit import connected, script


@pytest.mark.slow
@pytest.mark.parametrize("groups", [1, 4])
def test_many_evals_evict_no_loaded_script(groups: int) -> None:
    with connected(groups) as client:
        client.command(b"SCRIPT", b"LOAD", b"return 7")
        for number in range(33):
            source = f"return {number} --".ljust(SCRIPT_BYTES_MAX // 32)
            assert client.command(*script(source, "b a")) == b":%d\r\n" % number
        found = client.command(b"SCRIPT", b"EXISTS", script_name(b"return 7"))
        assert found == b"*1\r\n:1\r\n"
        for databases in client.front.databases.values():
            assert b"return 7" in databases.scripts.sources()
