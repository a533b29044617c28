"""The leases and ages of archives, in virtual time."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from rafter_kv.results import CommandError
from rafter_kv.tools.archive.archive_table import ARCHIVES_MAX, ArchiveTable, LeaseRequest


class Shard:
    def __init__(self) -> None:
        self.seconds, self.wall_seconds = 0.0, 1000.0
        self.unfinished: object = None
        self.table = ArchiveTable(lambda: self.seconds, lambda: self.wall_seconds)

    def ask(self, action: Any, holder: str = "", name: str = "x", **fields: Any) -> Any:
        """Return the reply, of a grant only the token, or the code of the error."""
        request = LeaseRequest(action, name, holder, **{"lease_ms": 30_000, **fields})
        try:
            records, reply = self.table.answer(msgspec.json.encode(request))
        except CommandError as error:
            return error.line.split()[0]
        self.table.follow(records)
        if isinstance(reply, list):
            token, self.unfinished = reply
            return token
        return reply


@pytest.fixture
def shard() -> Shard:
    return Shard()


def test_a_lease_passes_on_only_after_silence_whatever_the_wall_clock_does(shard: Shard) -> None:
    token = shard.ask("acquire", "a")
    shard.seconds, shard.wall_seconds = 29, 1e6
    assert shard.ask("acquire", "b") == shard.ask("forget") == "-LEASED"
    assert shard.ask("renew", "a", token=token) == "+OK"
    shard.seconds = 58
    assert shard.ask("acquire", "b") == "-LEASED"
    shard.seconds = 60
    assert shard.ask("acquire", "b") == token + 1
    assert shard.ask("renew", "a", token=token) == "-NOLEASE"


def test_an_earlier_grant_stays_void_after_the_holder_has_got_the_lease_back(shard: Shard) -> None:
    token = shard.ask("acquire", "a")
    assert shard.ask("release", "b", token=shard.ask("acquire", "b", replaces="a")) == "+OK"
    shard.ask("acquire", "a")
    assert shard.ask("renew", "a", token=token) == "-NOLEASE"


def test_every_later_holder_learns_the_last_file_that_might_be_completed(shard: Shard) -> None:
    token = shard.ask("acquire", "a")
    shard.ask("renew", "a", token=token, unfinished="file", files=2)
    shard.ask("renew", "a", token=token, unfinished="delayed", files=1)
    shard.ask("renew", "a", token=token)
    shard.ask("acquire", "b", replaces="a")
    assert shard.ask("renew", "a", token=token, unfinished="late", files=3) == "-NOLEASE"
    shard.ask("acquire", "c", replaces="b")
    assert shard.unfinished == b"file"


def test_an_archive_stays_known_and_becomes_late_until_it_is_forgotten(shard: Shard) -> None:
    table = shard.table
    assert (table.rows(), table.newest_ms, table.due_ms) == ([], 0, 0)
    token = shard.ask("acquire", "host:7:a", age_max_ms=60_000)
    assert (table.due_ms, table.rows()[0][b"archiver"]) == (1_060_000, b"host:7")
    shard.ask("renew", "host:7:a", token=token, restorable_ms=1_010_000, positions={1: 5})
    shard.ask("release", "host:7:a", token=token, fault="no space")
    for shard.wall_seconds, is_late in ((1070, 0), (1071, 1)):
        (row,) = table.rows()
        assert (row[b"late"], row[b"archiver"], row[b"error"]) == (is_late, b"", b"no space")
    assert (row[b"age_seconds"], table.positions()) == (61, [{1: 5}])
    assert shard.ask("forget") == "+OK"
    assert (table.rows(), table.positions(), shard.ask("forget")) == ([], [], "-NOARCHIVE")


def test_archives_are_independent_and_bounded(shard: Shard) -> None:
    for name in map(str, range(ARCHIVES_MAX)):
        assert shard.ask("acquire", name, name, location=name) == 1
    assert shard.ask("acquire", "a", location="0") == "-ERR"
    shard.seconds = 30
    assert shard.ask("acquire", "a", location="0") == 1, "the folder was emptied"
    assert "0" not in shard.table.records


@pytest.mark.parametrize(
    "text", ["", "{}", '{"action":"acquire","name":"a\\r\\n"}', '{"action":"steal","name":"a"}']
)
def test_a_malformed_request_is_refused(shard: Shard, text: str) -> None:
    with pytest.raises(CommandError):
        shard.table.answer(text)


def test_a_request_that_is_not_utf_8_is_refused(shard: Shard) -> None:
    with pytest.raises(CommandError):
        shard.table.answer(b'{"action":"acquire","name":"\x80"}')
