"""The estimate of what a batch adds stops large growth, and lets ordinary use pass."""

import pytest

from tests.kv.data.machine.budgets import BITMAPS, LAST_BIT, refusals, repeated


@pytest.mark.parametrize(
    "lines",
    [
        "SETRANGE c# 16000000 x",
        "@1 SETRANGE c# 16000000 x",
        f"BITFIELD c# SET u1 {LAST_BIT} 1",
        "SETRANGE c 16000000 x;RENAME c c#",
        "SETRANGE c 16000000 x;GETDEL c",
        "BITOP NOT c# k0",
        "SUNIONSTORE c# k0",
        "ZUNIONSTORE c# 1 k0",
        "ZRANGESTORE c# k0 0 -1",
        "SORT k0 STORE c#",
        "GEORADIUS k0 0 0 1 km STORE c#",
    ],
)
def test_growth_beyond_the_limit_is_refused(lines: str) -> None:
    assert "more than 1 GiB" in refusals(BITMAPS[0], *repeated(lines))[0]


@pytest.mark.parametrize(
    "lines",
    [
        f"SETBIT c {LAST_BIT} 1;EXPIRE c 9",
        "BITOP NOT c k0",
        "BITOP NOT c# k0;DEL c#",
        "SINTERSTORE c# k0 small",
        "ZRANGESTORE c# k0 0 9",
        "SORT k0 LIMIT 0 9 STORE c#",
        "SORT k0;SETBIT c# x 1;BITFIELD c# SET;ZUNIONSTORE c# 9 k0;RESTORE c# 0 x",
    ],
)
def test_commands_that_add_little_are_admitted(lines: str) -> None:
    assert not refusals(BITMAPS[0], *repeated(lines))
