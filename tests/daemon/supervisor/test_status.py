from rafter_kv.compilation import describe
from rafterd.config.loading import load_config
from rafterd.config.schema import Config
from rafterd.multiraft.counters import Counter, GroupCounter, GroupState
from rafterd.multiraft.shared import SharedState
from rafterd.supervisor.example_commands import example_commands
from rafterd.supervisor.status import banner, status_line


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
