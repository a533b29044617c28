"""Files that rafter generates are starting points: editing one setting is like setting only it."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from rafterd.config.describe import to_toml
from rafterd.config.loading import ConfigError, load_config
from rafterd.config.schema import SETTINGS, Config

THREE_NODES = {"cluster.initial": "1@127.0.0.1:17379,2@127.0.0.1:18379,3@127.0.0.1:19379"}


@pytest.fixture(params=["sample", "shown"])
def file(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    if request.param == "sample":
        return Path(__file__).parents[3] / "deploy" / "rafterd.toml"
    path = tmp_path / "shown.toml"
    path.write_text(to_toml(*load_config()))
    return path


def edits() -> Iterator[dict[str, str]]:
    yield THREE_NODES
    yield THREE_NODES | {"cluster.replication": "1"}
    for key, setting in SETTINGS.items():
        if type(value := setting.value(Config())) in (int, float):
            yield {key: str(value * 2)}
            yield {key: str(value // 2)}


def test_three_nodes_keep_three_copies(file: Path) -> None:
    assert load_config(file, overrides=THREE_NODES).config.cluster.replication == 3


@pytest.mark.slow
def test_no_stated_default_hides_one_that_follows_another_setting(file: Path) -> None:
    for edit in edits():
        try:
            expected = load_config(overrides=edit).config
        except ConfigError:
            continue
        assert load_config(file, overrides=edit).config == expected, edit


def test_a_shown_configuration_takes_its_shards_from_the_machine_that_reads_it() -> None:
    loaded = load_config()
    assert f"# shards = {loaded.config.node.shards}" in to_toml(*loaded).splitlines()
