"""The table, against what a real redis-server says of the same commands."""

from pathlib import Path

from rafter_kv.data.command_spec import Routing
from rafter_kv.data.commands.scripts import LOW_MEMORY
from rafter_kv.data.commands.table import DATA_COMMANDS, OPERATIONS, READ_OPERATIONS
from tests.support.redis_server import running_redis

SINCE_7_4 = {
    name for name, spec in DATA_COMMANDS.items() if tuple(map(int, spec.since.split("."))) >= (7, 4)
}
ARITY_SINCE_7_2 = {b"ZRANK": -3, b"ZREVRANK": -3}
"""What the server that is compared with may be too old for."""


def test_arity_flags_and_key_positions_are_those_of_redis(tmp_path: Path) -> None:
    with running_redis(tmp_path) as oracle:
        (replies,) = oracle.run([[b"COMMAND", b"INFO", *DATA_COMMANDS]])
    assert isinstance(replies, list)
    for spec, reply in zip(DATA_COMMANDS.values(), replies, strict=True):
        if reply is None:
            assert spec.name in SINCE_7_4 or spec.name.startswith(b"RAFTER.")
            continue
        assert isinstance(reply, list)
        _, arity, flags, *positions = reply[:6]
        assert isinstance(flags, list)
        arity = ARITY_SINCE_7_2.get(spec.name, arity)
        declared = spec.arity, [f"+{flag}" for flag in spec.flags]
        assert declared == (arity, flags), spec.name
        assert [spec.first_key, spec.last_key, spec.key_step] == positions, spec.name


def test_every_command_is_named_canonically_and_runs_somewhere() -> None:
    for name, spec in DATA_COMMANDS.items():
        assert name == spec.name == spec.name.upper()
        assert spec.operation is not None
        assert spec.handler is None
        assert spec.routing is not Routing.LOCAL
        assert spec.summary.endswith(".")
    assert set(OPERATIONS) == set(DATA_COMMANDS) | set(LOW_MEMORY)


def test_every_command_is_a_read_or_a_write() -> None:
    writes = {name for name, spec in DATA_COMMANDS.items() if spec.is_write}
    assert set(READ_OPERATIONS) == set(OPERATIONS) - writes - set(LOW_MEMORY)
    assert {b"SET", b"GETEX", b"GETDEL", b"FLUSHALL", b"PERSIST"} <= writes
    assert {b"GET", b"SCAN", b"TTL", b"TOUCH"} <= set(READ_OPERATIONS)


def test_a_command_without_keys_goes_to_more_than_one_group() -> None:
    for spec in DATA_COMMANDS.values():
        has_one_key = 0 < spec.first_key == spec.last_key and spec.find_keys is None
        assert (spec.routing is Routing.KEY) == has_one_key, spec.name
