from pathlib import Path

import pytest

from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.data.rdb.values import ListData
from rafter_kv.tools.importing.import_check import VALUE_BYTES_DEFAULT, check_entries
from tests.kv.data.rdb.kit import rdb_file
from tests.kv.resp_server import RespServer
from tests.kv.tools.cli.kit import run


@pytest.mark.slow
@pytest.mark.parametrize(
    ("record", "reason"),
    [(b"\xfe\x10\x00\x01b\x012", b"database 16"), (b"\x3c\x03new", b"in the value of new")],
)
def test_an_obstacle_at_the_end_is_named_before_any_write(
    record: bytes, reason: bytes, tmp_path: Path
) -> None:
    (tmp_path / "dump").write_bytes(rdb_file(b"\x00\x01a\x011", record))
    with RespServer() as server:
        done = run(server, "import", str(tmp_path / "dump"))
        assert (done.returncode, server.commands) == (1, [])
    assert reason in done.stderr


def test_a_member_above_the_default_limit_is_named(capfd: pytest.CaptureFixture[str]) -> None:
    more = iter([ListData([bytes(VALUE_BYTES_DEFAULT + 1)])])
    check_entries([(Entry(0, b"large", None, ListData([b"a"]), more), 0)])
    assert "large: needs client.value_bytes_max of 67108865" in capfd.readouterr().err
