import pytest

from rafterd.config.loading import load_config
from rafterd.config.parameters import PARSERS, parameter_values
from rafterd.config.schema import Config


def test_config_set_accepts_what_config_get_shows() -> None:
    shown = parameter_values(Config())
    for name, parse in PARSERS.items():
        assert parse(shown[name].encode()) == shown[name]


def test_values_are_shown_in_the_units_of_redis() -> None:
    overrides = {"client.script_cpu_seconds": "0.25", "node.maxmemory": "2kb"}
    shown = parameter_values(load_config(overrides=overrides).config)
    assert (shown["busy-reply-threshold"], shown["maxmemory"]) == ("250", "2048")


@pytest.mark.parametrize(
    ("name", "value", "error"),
    [
        ("busy-reply-threshold", b"9", "between 10 and 86400000 inclusive"),
        ("maxmemory", b"75%", "must be a memory value"),
        ("maxmemory", b"9999999999gb", "between 0 and"),
        ("pipeline-order", b"\xff", "one of the following: connection, group"),
        ("notify-keyspace-events", b"K?A", "Invalid event class"),
    ],
)
def test_config_set_rejects_invalid_values(name: str, value: bytes, error: str) -> None:
    with pytest.raises(ValueError, match=error):
        PARSERS[name](value)
