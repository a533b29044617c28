"""The estimate of a batch stops large growth and lets ordinary use pass; the bound covers both."""

import random
from functools import partial

import pytest

from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.growth_rules import MEMBER_BYTES_MAX
from rafter_kv.data.machine.growth import Growth
from rafter_kv.data.machine.growth_bound import GrowthBound
from tests.kv.command_templates import RELOCATING, TEMPLATES, expand, filling
from tests.kv.data.machine.budgets import BITMAPS, LAST_BIT, refusals, repeated
from tests.kv.random_commands import name_of
from tests.kv.server.script_effects.kit import NOW_MS, State, within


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


@pytest.mark.slow
@pytest.mark.parametrize("kind", [kind for kind in TEMPLATES if kind not in ("script", "search")])
def test_no_write_adds_much_more_than_its_declaration_says(kind: str) -> None:
    draw, size, state = random.Random(1), 2000, State()
    databases = state.machine.databases

    def command_of(template: str) -> list[bytes]:
        command = expand(template, draw, [b"k", b"j"], size, NOW_MS)
        return [name_of(tuple(command)), *command[1:]]

    for template in filling(kind, size):
        state.run(command_of(template))
    for template in f"{TEMPLATES[kind]}; {RELOCATING}".split(";"):
        command = command_of(template)
        estimate, bound = Growth(databases, NOW_MS), GrowthBound(databases)
        estimate.add(0, command)
        bound.add(command)
        overlay = state.overlay()
        within(overlay, partial(overlay.execute, 0, DATA_COMMANDS[command[0]], command))
        own_bytes = 4096 + MEMBER_BYTES_MAX * len(command) + sum(map(len, command))
        assert overlay.grown_bytes <= own_bytes + estimate.total_bytes + bound.total_bytes, template
        overlay.close()


def test_the_bound_of_a_claim_does_not_grow_with_its_stream() -> None:
    state, bounds = State(), []
    state.run([b"XGROUP|CREATE", b"CREATE", b"k", b"group", b"0", b"MKSTREAM"])
    for _ in range(2):
        for _ in range(1000):
            state.run([b"XADD", b"k", b"*", b"field", b"value"])
        bound = GrowthBound(state.machine.databases)
        bound.add(b"XCLAIM k group reader 0 1-1".split())
        bounds.append(bound.reply_bytes)
    assert bounds[0] == bounds[1]
