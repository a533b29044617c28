"""Tuning parameters without effect, beside a real redis-server."""

from pathlib import Path

from rafter_kv.server.commands.configuration import IGNORED_DEFAULTS, OLD_NAMES
from tests.kv.fake_front_end import serving
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_cluster


def test_the_same_names_and_forms_are_accepted_as_in_redis(tmp_path: Path) -> None:
    defaults = IGNORED_DEFAULTS | {old: IGNORED_DEFAULTS[new] for old, new in OLD_NAMES.items()}
    cases = [
        *(case for case in defaults.items() if not case[0].startswith("set-max-listpack")),  # 7.2
        ("save", "900 1 300 10"), ("save", "900"), ("appendonly", "1"), ("appendfsync", "x"),
        ("hz", "many"), ("repl-backlog-size", "2MB"),
        ("appendonly", "no"),  # Redis does not shut down while it writes its first file
    ]  # fmt: skip
    with (
        running_redis_cluster(tmp_path) as port,
        serving() as server,
        RawClient(port) as theirs,
        RawClient(server.port) as ours,
    ):
        for name, value in cases:
            command = (b"CONFIG", b"SET", name.encode(), value.encode())
            assert ours.command(*command) == theirs.command(*command), command
