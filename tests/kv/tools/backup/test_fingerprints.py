"""A fingerprint changes with any content, and not with its division or encoding."""

from __future__ import annotations

import pytest

from rafter_kv.data.state.databases import Databases
from rafter_kv.tools.backup.backup_file import GroupSnapshot
from rafter_kv.tools.backup.fingerprints import Fingerprint
from tests.kv.data.state.kit import run
from tests.kv.tools.backup.backups import LINES, image

FAR = b"4000000000000"


def fingerprint(*groups: tuple[bytes, ...], at_ms: int = 0) -> Fingerprint:
    images = []
    for lines in groups:
        databases = Databases()
        for line in lines:
            run(databases.first, line)
        images.append(GroupSnapshot(1, 0, iter(image(databases))))
    return Fingerprint(images, at_ms, {(0, b"skipped")})


@pytest.mark.parametrize(
    "change",
    [
        b"SET string b", b"RENAME string other", b"DEL set", b"SET more 1",
        b"LMOVE list list LEFT RIGHT",
        b"SADD set c", b"HSET hash a 2 b 1", b"ZADD sorted 2 a", b"XDEL stream 1-1",
        b"XREADGROUP GROUP group me STREAMS stream >", b"PEXPIREAT set " + FAR,
        b"HPEXPIREAT hash %b FIELDS 1 a" % FAR,
    ],
)  # fmt: skip
def test_each_change_is_a_difference(change: bytes) -> None:
    assert len([*fingerprint(LINES).differences(fingerprint((*LINES, change)))]) == 1


def test_groups_order_and_what_expires_meanwhile_make_no_difference() -> None:
    expiring = (
        b"SET short 1 PXAT " + FAR, b"HSET hash c 3", b"HPEXPIREAT hash %b FIELDS 1 c" % FAR,
        b"HSET brief c 3", b"HPEXPIREAT brief %b FIELDS 1 c" % FAR, b"SET skipped 1",
    )  # fmt: skip
    source = fingerprint((*LINES, *expiring), at_ms=int(FAR))
    assert (source.keys_read, source.keys) == (9, 6)
    assert not [*source.differences(fingerprint(LINES[3:], (b"SADD set b", *LINES[:3])))]
