import os
import re
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from rafterd.config.default_shards import default_shards
from rafterd.config.loading import JOINED_FILE, ConfigError, Joined, load_config
from rafterd.config.schema import Config
from tests.daemon.supervised_node import TOKEN

THREE_NODES = """\
[node]
id = 1
data_dir = "data/n1"
shards = 2                      # 0 = one per CPU core
[client]
listen = "127.0.0.1:7379"       # all shards; shard i alone also on port + 1 + i
[peer]
listen = "127.0.0.1:17379"      # shard i on port + i
[http]
listen = "127.0.0.1:9379"       # /livez /readyz /metrics
[cluster]
name = "demo"
groups = 8
replication = 3
initial = ["1@127.0.0.1:17379", "2@127.0.0.1:17479", "3@127.0.0.1:17579"]
"""


Write = Callable[[str], Path]


@pytest.fixture
def write(tmp_path: Path) -> Write:
    def write(text: str) -> Path:
        path = tmp_path / "rafterd.toml"
        path.write_text(text)
        return path

    return write


def problems_of(
    path: Path | None = None,
    environment: dict[str, str] | None = None,
    overrides: dict[str, str] | None = None,
) -> list[str]:
    with pytest.raises(ConfigError) as caught:
        load_config(path, environment=environment, overrides=overrides)
    return caught.value.problems


def test_without_any_source_the_embedded_default_runs_one_node() -> None:
    config = load_config().config
    assert (config.node.id, config.node.data_dir) == (1, "data/rafterd")
    assert config.node.shards == default_shards(config.node).shards
    assert config.client.listen == "127.0.0.1:7379"
    assert config.peer.listen == "127.0.0.1:17379"
    assert config.http.listen == "127.0.0.1:9379"
    assert (config.cluster.groups, config.cluster.replication) == (1, 1)
    assert config.cluster.is_automatic


def test_the_example_of_deploy_has_every_key_with_its_default(write: Write) -> None:
    text = (Path(__file__).parents[3] / "deploy" / "rafterd.toml").read_text()
    text = text.replace("# replication = 3", "# replication = 1")  # the default of one node
    config, origins = load_config(write(re.sub(r"(?m)^# (?=\w+ = \S+$|\[\w+\]$)", "", text)))
    assert config == load_config().config
    assert origins.keys() == {
        f"{section.name}.{key.name}"
        for section in msgspec.structs.fields(Config)
        for key in msgspec.structs.fields(section.type)
    }


def test_the_documented_file_is_a_complete_node_of_three(write: Write) -> None:
    config = load_config(write(THREE_NODES)).config
    assert config.node.shards == 2
    assert list(config.nodes) == [1, 2, 3]
    assert config.nodes[2].port == 17479
    assert config.members(1) == (2, 3, 1)


def test_replication_defaults_to_three_or_to_all_of_fewer_nodes() -> None:
    def replication(*nodes: int) -> int:
        initial = ",".join(f"{n}@127.0.0.1:{20000 + 100 * n}" for n in nodes)
        overrides = {"cluster.initial": initial, "peer.listen": "127.0.0.1:20100"}
        return load_config(overrides=overrides).config.cluster.replication

    assert [replication(1), replication(1, 2), replication(1, 2, 3)] == [1, 2, 3]
    assert replication(1, 2, 3, 4, 5) == 3


def test_a_flag_beats_the_environment_beats_the_file_beats_the_default(write: Write) -> None:
    path = write("[node]\nid = 2\n")
    environment = {"RAFTERD_NODE__ID": "3"}
    assert load_config(path).config.node.id == 2
    assert load_config(path, environment=environment).config.node.id == 3
    overrides = {"node.id": "4"}
    loaded = load_config(path, environment=environment, overrides=overrides)
    assert loaded.config.node.id == 4
    assert loaded.origins["node.id"] == "command line"


def test_text_of_the_environment_is_read_as_the_keys_type() -> None:
    environment = {
        "RAFTERD_PEER__INSECURE": "true",
        "RAFTERD_NODE__DRAIN_SECONDS": "2.5",
        "RAFTERD_CLUSTER__INITIAL": "1@127.0.0.1:17379, 2@127.0.0.1:17479",
        "RAFTERD_CLUSTER__NAME": "12",
    }
    config = load_config(environment=environment).config
    assert config.peer.insecure is True
    assert config.node.drain_seconds == 2.5
    assert config.cluster.initial == ["1@127.0.0.1:17379", "2@127.0.0.1:17479"]
    assert config.cluster.name == "12"


def test_variables_of_other_programs_are_left_alone() -> None:
    environment = {"RAFTERD_CONFIG": "x", "RAFTER_NODE__ID": "9", "NODE__ID": "9"}
    assert load_config(environment=environment).origins == {}


def test_all_wrong_keys_are_reported_at_once_with_their_lines(write: Write) -> None:
    path = write(
        '[node]\nid = "x"\nshards = 65\nfoo = 1\n[cleint]\nlisten = 1\n'
        '[log]\nlevel = "loud"\n[cluster]\nname = "a b"\ninitial = [3]\n'
    )
    assert problems_of(path) == [
        f"{path}:5: [cleint]: unknown section; did you mean [client]?",
        f'{path}:2: node.id: found "x"; allowed: an integer from 1 to 65535',
        f"{path}:3: node.shards: found 65; allowed: an integer from 0 to 64",
        (
            f"{path}:4: node.foo: unknown key; known: id, data_dir, shards, zone, maxmemory, "
            "maxmemory_clients, "
            "maxmemory_policy, maxmemory_samples, lfu_log_factor, lfu_decay_time, "
            "idle_time_keys_max, archive_log_bytes, shard_links, drain_seconds, watchdog_seconds, "
            "start_seconds_max"
        ),
        f'{path}:8: log.level: found "loud"; allowed: "debug" or "error" or "info" or "warning"',
        (
            f'{path}:10: cluster.name: found "a b"; '
            "allowed: a string of the form ^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$"
        ),
        (
            f"{path}:11: cluster.initial: found [3]; "
            "allowed: a list of at most 256 items, each a string"
        ),
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("toml", "complaint"),
    [
        ("[node]\nid = true", "found True; allowed: an integer"),
        ("[node]\nid = 1.0", "found 1.0; allowed: an integer"),
        ("[node]\nid = 0", "found 0; allowed: an integer from 1 to 65535"),
        ("[node]\nid = 99999999999999999999999", "allowed: an integer from 1 to 65535"),
        ("[node]\ndrain_seconds = nan", "allowed: a number from 0 to 3600"),
        ("[node]\ndrain_seconds = -1", "allowed: a number from 0 to 3600"),
        ('[node]\ndata_dir = ""', "allowed: a string of 1 to 1024 characters"),
        ("[cluster]\ngroups = 16384", "allowed: an integer from 0 to 16383"),
        ("[peer]\ninsecure = 1", "allowed: true or false"),
        ("[client]\nlisten = 7379", "allowed: a string"),
        ('[client]\nlisten = "7379"', "the port is missing; allowed: host:port"),
        ("[client]\nlisen = 1", "did you mean client.listen?"),
        ("node = 3", "node: found 3; allowed: a section"),
        ("[[node]]\nid = 1", "allowed: a section"),
    ],
)
def test_an_impossible_value_says_what_is_allowed(write: Write, toml: str, complaint: str) -> None:
    (problem,) = problems_of(write(toml + "\n"))
    assert complaint in problem


@pytest.mark.parametrize(
    "toml", ["[node", "id = 1\nid = 2", "a = " + "[" * 100_000, "\x00", "[node]\n[node]"]
)
def test_invalid_toml_is_refused_with_its_line(write: Write, toml: str) -> None:
    (problem,) = problems_of(write(toml))
    assert "is not valid TOML" in problem


def test_a_file_that_cannot_be_read_is_named(tmp_path: Path) -> None:
    assert problems_of(tmp_path / "none.toml") == [
        f"{tmp_path}/none.toml: cannot be read: No such file or directory"
    ]
    (tmp_path / "binary").write_bytes(b"\xff\xfe")
    assert ":1: is not UTF-8" in problems_of(tmp_path / "binary")[0]
    (tmp_path / "huge").write_bytes(b"#" * ((1 << 20) + 1))
    assert "the limit for a configuration" in problems_of(tmp_path / "huge")[0]


def test_common_editor_encodings_are_read_or_the_cause_is_reported(write: Write) -> None:
    text = '[node]\nid = 2\ndata_dir = "größe"\n'
    path = write("")
    path.write_bytes(text.replace("\n", "\r\n").encode("utf-8-sig"))
    assert load_config(path).config.node.data_dir == "größe"
    for encoding, line in (("utf-16", 1), ("utf-32", 1), ("latin-1", 3)):
        path.write_bytes(text.encode(encoding))
        assert problems_of(path) == [f"{path}:{line}: is not UTF-8: save the file as UTF-8"]


def test_line_numbers_are_right_after_unusual_characters(write: Write) -> None:
    (problem,) = problems_of(write("# a\u2028b\x85c\n[node]\nid = 0\n"))
    assert ":3: node.id: found 0" in problem


def test_a_tilde_in_a_path_is_the_home_directory(
    write: Write, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", "/elsewhere")
    path = write('[node]\ndata_dir = "~/n1"\n[client]\nrequirepass_file = "~/password"\n')
    config = load_config(path).config
    assert config.node.data_dir == "/elsewhere/n1"
    assert config.client.requirepass_file == "/elsewhere/password"
    Path("~/n1").mkdir(parents=True)  # the data of one who has always started it so
    assert load_config(path).config.node.data_dir == "~/n1"
    (problem,) = problems_of(overrides={"node.data_dir": "~no such user/n1"})
    assert problem.endswith("allowed: the home directory of an existing user")


@pytest.mark.parametrize("key", ["client.listen", "cluster.initial", "client.announce_host"])
def test_the_allowed_values_are_listed_once(key: str) -> None:
    (problem,) = problems_of(overrides={key: "a b"})
    assert problem.count("allowed:") == 1


def test_wrong_variables_and_flags_are_named() -> None:
    environment = {"RAFTERD_NODE__ID": "x", "RAFTERD_NOED__ID": "1", "RAFTERD_NODE__IDD": "1"}
    found = problems_of(environment=environment, overrides={"a.b": "1", "node.shards": ""})
    assert found == [
        "environment RAFTERD_NOED__ID: unknown section 'noed'; did you mean [node]?",
        'environment RAFTERD_NODE__ID: node.id: found "x"; allowed: an integer from 1 to 65535',
        "environment RAFTERD_NODE__IDD: node.idd: unknown key; did you mean node.id?",
        (
            "command line: a.b: unknown section; known: node, client, cluster, gateway, http, log, "
            "sharding, peer, raft, storage, snapshot"
        ),
        'command line: node.shards: found ""; allowed: an integer from 0 to 64',
    ]


def test_a_conflict_between_keys_names_the_source_of_the_key(write: Write) -> None:
    path = write("[raft]\nheartbeat_ticks = 6\n")
    (problem,) = problems_of(path)
    assert problem == (
        f"{path} (default): raft.election_timeout_ticks: found 12; "
        "allowed: more than twice raft.heartbeat_ticks, so at least 13"
    )


def test_long_values_are_cut_in_messages(write: Write) -> None:
    (problem,) = problems_of(write(f'[log]\nlevel = "{"x" * 5000}"\n'))
    assert len(problem) < 400
    assert re.search(r"x…;", problem)


@pytest.mark.parametrize(
    ("files", "shards"),
    [
        ({}, 8),
        ({"cpu.max": "max 100000"}, 8),
        ({"cpu.max": "25000 100000"}, 1),
        ({"cpu.max": "1600000 100000"}, 8),
        ({"a/cpu.max": "250000 100000", "a/b/cpu.max": "400000 100000"}, 3),
        ({"cpu/cpu.cfs_quota_us": "200000", "cpu/cpu.cfs_period_us": "100000"}, 2),
        ({"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"}, 8),
    ],
)
def test_zero_shards_are_one_for_each_core_within_the_cpu_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, files: dict[str, str], shards: int
) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(8))
    paths = {tmp_path / "sys/fs/cgroup" / name: text for name, text in files.items()}
    for path, text in (paths | {tmp_path / "proc/self/cgroup": "1:cpu:/a\n0::/a/b"}).items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text + "\n")
    node = load_config(overrides={"node.shards": "5"}).config.node
    assert (default_shards(node, tmp_path).cores, node.shards) == (shards, 5)


@pytest.mark.parametrize(
    "toml",
    [
        "[client]\nrequirepass = ['hidden']",
        "[client]\nrequirepas = 'hidden'",
        "requirepass = 'hidden'",
        f"[client]\nrequirepass = '{'hidden' * 100}'",
        "[client]\nrequirepass = 'hidden'\nrequirepass_file = 'x'",
    ],
)
def test_errors_never_contain_a_password(write: Write, toml: str) -> None:
    (problem,) = problems_of(write(toml + "\n"))
    assert "pass" in problem
    assert "hidden" not in problem


def test_a_password_comes_from_the_environment_too() -> None:
    loaded = load_config(environment={"RAFTERD_CLIENT__REQUIREPASS": " a,b "})
    assert loaded.config.client.requirepass == " a,b "
    assert "a,b" not in repr(loaded)


def test_the_stored_identity_wins_and_stored_addresses_give_way(tmp_path: Path) -> None:
    defaults = {"peer.listen": "127.0.0.1:4000", "client.listen": "127.0.0.1:5000"}
    (tmp_path / JOINED_FILE).write_bytes(msgspec.json.encode(Joined(TOKEN, ["1@h:1"], defaults)))
    flags = {"node.data_dir": str(tmp_path), "node.id": "1", "client.listen": "127.0.0.1:6000"}
    config = load_config(overrides=flags).config
    assert (config.node.id, config.cluster_id) == (4, 99)
    assert (config.peer.port, config.client.port) == (4000, 6000)


def test_a_damaged_file_does_not_bootstrap_a_cluster(tmp_path: Path) -> None:
    (tmp_path / JOINED_FILE).write_text("{")
    with pytest.raises(ConfigError, match=JOINED_FILE):
        load_config(overrides={"node.data_dir": str(tmp_path)})
