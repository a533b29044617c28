"""RAFTER.IMAGE and RAFTER.MARK, as the state machine executes them."""

from rafter_kv.data.state.databases import Databases
from tests.kv.data.state.kit import run


def test_an_image_covers_all_databases_and_does_not_affect_the_result() -> None:
    databases = Databases()
    assert run(databases.open(3), b"RAFTER.IMAGE name") == 1, "as where nobody keeps any"
    kept: list[bytes] = []
    databases.keep_image = kept.append
    assert run(databases.open(3), b"RAFTER.IMAGE name") == 1
    assert kept == [b"name"]


def test_a_mark_reports_its_log_position() -> None:
    databases = Databases()
    databases.first.begin_entry(7)
    assert run(databases.open(3), b"RAFTER.MARK name") == [7]
    heard: list[bytes] = []
    databases.mark = heard.append
    assert run(databases.first, b"RAFTER.MARK name") == [7]
    assert heard == [b"name"]
