import pytest

from rafter_kv.data.commands.field_expiry import parse_fields
from rafter_kv.data.values.expiring_hash import DEADLINE_MAX
from rafter_kv.results import CommandError


def test_a_field_may_have_the_name_of_an_option() -> None:
    options = parse_fields(b"HSETEX h fnx FIELDS 1 EX 5 px 7".split(), 100)
    assert (options.first, options.end, options.condition) == (5, 7, b"FNX")
    assert (options.time_at, options.deadline_ms) == (8, 107)


def test_the_limit_applies_to_the_absolute_deadline() -> None:
    command = (b"HPEXPIRE h %d FIELDS 1 f" % DEADLINE_MAX).split()
    assert parse_fields(command, 0).deadline_ms == DEADLINE_MAX
    with pytest.raises(CommandError):
        parse_fields(command, 1)
