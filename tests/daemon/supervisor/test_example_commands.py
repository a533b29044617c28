import sys
from pathlib import Path

import pytest

from rafterd.config.loading import load_config
from rafterd.supervisor.example_commands import example_commands, rafter_cli, redis_cli


def commands(**settings: str) -> list[str]:
    overrides = {key.replace("__", "."): value for key, value in settings.items()}
    return example_commands(load_config(overrides=overrides).config)


@pytest.fixture
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the one directory on the PATH, with both clients in it."""
    for name in ("rafter-cli", "redis-cli"):
        (tmp_path / name).touch(mode=0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    return tmp_path


@pytest.mark.usefixtures("programs")
@pytest.mark.parametrize(
    ("listen", "redis", "endpoint"),
    [
        ("127.0.0.1:7379", "redis-cli -p 7379", "127.0.0.1:7379"),
        ("0.0.0.0:7000", "redis-cli -p 7000", "127.0.0.1:7000"),
        ("[::1]:7000", "redis-cli -h ::1 -p 7000", "'[::1]:7000'"),
        ("127.0.0.2:7000", "redis-cli -h 127.0.0.2 -p 7000", "127.0.0.2:7000"),
    ],
)
def test_the_commands_reach_the_node(listen: str, redis: str, endpoint: str) -> None:
    assert commands(client__listen=listen, client__insecure="true") == [
        f"rafter-cli --endpoints {endpoint} put greeting hello",
        f"{redis} get greeting",
    ]


@pytest.mark.usefixtures("programs")
def test_the_commands_include_tls_and_password_options() -> None:
    files = {"client__tls_certificate": "n 1.crt", "client__tls_key": "n.key"}
    own, redis = commands(**files, client__tls_ca="ca.crt", client__requirepass="hidden")
    tls = "--cacert ca.crt --cert 'n 1.crt' --key n.key"
    assert own == f"rafter-cli --endpoints 127.0.0.1:7379 {tls} --ask-password put greeting hello"
    assert redis == f"redis-cli -p 7379 --tls {tls} --askpass get greeting"


def test_a_program_that_is_not_on_the_path_is_not_named(
    programs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("rafter-cli", "redis-cli"):
        (programs / name).unlink()
    (programs / "my bin").mkdir()
    monkeypatch.setattr(sys, "executable", str(programs / "my bin/python"))
    assert redis_cli() is None
    assert rafter_cli() == f"'{programs}/my bin/python' -m rafter_kv.cli"
    (programs / "my bin/rafter-cli").touch()
    assert rafter_cli() == f"'{programs}/my bin/rafter-cli'"
    assert commands() == [f"{rafter_cli()} --endpoints 127.0.0.1:7379 put greeting hello"]
