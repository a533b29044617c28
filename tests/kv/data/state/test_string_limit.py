"""Each log entry decides how long its commands may make a string."""

import pytest

from rafter_core.sessions.batch import Batch, pack_payload, with_trailer
from rafter_core.state_machine import Update
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.machine import BatchOutcome, KeyValueMachine
from rafter_kv.data.state.string_limit import BAD_BIT_OFFSET
from rafter_kv.results import STRING_TOO_LONG, is_error
from tests.kv.server.script_effects.kit import State, within
from tests.kv.server.transactions.kit import connected


@pytest.mark.parametrize(
    ("trailer", "limit"),
    [([], 16 << 20), ([9, [], 4, 0], 64 << 20), ([9, [], 4, 0, [], 65 << 20], 65 << 20)],
)
def test_an_entry_has_the_limit_of_its_level_or_names_one(
    trailer: list[object], limit: int
) -> None:
    lines = [
        b"SETRANGE k %d x" % (limit - 1),
        b"APPEND k x",
        b"SETBIT k %d 1" % (8 * limit),
        b"GETBIT k %d" % (8 * limit),
    ]
    payload = pack_payload(9, [Batch(1, 7, 1, 1, [line.split() for line in lines])])
    (outcomes,) = KeyValueMachine().update([Update(1, with_trailer(payload, trailer), None)])
    assert isinstance(outcomes, list)
    assert isinstance(outcomes[0], BatchOutcome)
    bit = 0 if trailer else BAD_BIT_OFFSET
    assert outcomes[0].results == [limit, STRING_TOO_LONG, BAD_BIT_OFFSET, bit]


def test_a_write_that_was_too_long_for_a_script_is_not_replayed_under_a_higher_limit() -> None:
    state = State()
    overlay, command = state.overlay(), b"SETRANGE k 17000000 x".split()
    overlay.string_bytes_max = 16 << 20
    spec = DATA_COMMANDS[command[0]]
    refusal = within(overlay, lambda: overlay.execute(0, spec, command))
    assert str(refusal).startswith(STRING_TOO_LONG)
    state.commit(overlay)
    assert state.run([b"EXISTS", b"k"]) == 0


def test_clients_can_send_values_as_long_as_the_setting_allows() -> None:
    with connected(1) as client:
        client.front.limits = client.front.limits._replace(value_bytes_max=64 << 20)
        with type(client)(client.server) as later:
            reply = later.run([b"SET", b"k", b"x" * (17 << 20)])
        assert not is_error(reply)
        assert client.run("STRLEN k") == 17 << 20


@pytest.mark.slow
def test_a_script_adds_no_stream_entry_that_a_restore_could_not_send() -> None:
    script = (
        b"local v = ('x'):rep(2^22) local t = {} for i = 1, 18 do t[i] = v end "
        b"return redis.pcall('XADD', KEYS[1], '*', unpack(t))"
    )
    with connected(1) as client:
        assert "a stream entry exceeds the limit" in client.run([b"EVAL", script, b"1", b"s"])
        assert client.run("EXISTS s") == 0
