import sys
from pathlib import Path

import pytest

from rafter_kv.compilation import describe
from rafterd.config.loading import load_config
from rafterd.config.schema import Config
from rafterd.multiraft.counters import Counter, GroupCounter, GroupState
from rafterd.multiraft.shared import SharedState
from rafterd.supervisor.status import banner, example_commands, rafter_cli, redis_cli, status_line


def load(**settings: str) -> Config:
    overrides = {"node.shards": "2"} | {k.replace("__", "."): v for k, v in settings.items()}
    return load_config(overrides=overrides).config


def test_the_status_line_counts_shards_groups_and_leaders() -> None:
    config, shared = load(), SharedState(2, 8)
    for group in range(1, 9):
        shared.set_group(group, GroupCounter.STATE, GroupState.STARTING)
    for group in range(1, 6):
        shared.set_group(group, GroupCounter.STATE, GroupState.SERVING)
        shared.set_route(group, 1 if group < 4 else 2, 1)
    shared.set_group(2, GroupCounter.COMMIT, 10)
    shared.set_group(2, GroupCounter.APPLIED, 7)
    line = status_line(config, shared, 1)
    assert line == "shards 1/2, groups 5/8, leaders 3, applied lag 3"
    shared.counter_words(1)[Counter.WAL_IS_DISK_FULL] = 1
    assert status_line(config, shared, 1) == f"{line}, disk full"


def test_the_banner_shows_the_commands_of_this_node() -> None:
    config = load(client__listen="127.0.0.1:7000")
    assert all(f"\n  {command}\n" in banner(config) for command in example_commands(config))


def test_the_banner_shows_a_path_as_text() -> None:
    assert "  data      a\\x1b[2Jb\n" in banner(load(node__data_dir="a\x1b[2Jb"))


def test_the_banner_says_whether_compiled_modules_run() -> None:
    assert f"  code      {describe()}\n" in banner(load())


def test_the_banner_names_the_ports_of_the_shards() -> None:
    assert "(shards alone on 7380 to 7381)" in banner(load())
    assert "(shards alone on 7380)" in banner(load(node__shards="1"))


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
