from pathlib import Path

import pytest

from rafter_storage.data_directory import DataDirectory
from rafter_storage.identity import Identity, OtherIdentityError, check_identity
from rafterd.config.loading import load_config
from rafterd.config.schema import Config
from rafterd.supervisor.node_identity import describe_mismatch, identity_from_config

INITIAL = "1@127.0.0.1:17379,2@127.0.0.1:17479"


def config_of(path: Path, **changes: str) -> Config:
    overrides = {"node.data_dir": str(path), "cluster.initial": INITIAL, "cluster.replication": "2"}
    overrides["cluster.groups"] = "8"
    return load_config(
        overrides=overrides | {key.replace("__", "."): value for key, value in changes.items()}
    ).config


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        (
            {"node__id": "2", "peer__listen": "127.0.0.1:17479"},
            ["node.id is 2, but the data in {} was created with 1"],
        ),
        ({"cluster__groups": "9"}, ["cluster.groups is 9, but the data in {} was created with 8"]),
        (
            {"cluster__name": "shop", "cluster__replication": "1"},
            [
                'cluster.name is "shop", but the data in {} was created with "rafter"',
                "cluster.replication is 1, but the data in {} was created with 2",
            ],
        ),
        (
            {"cluster__initial": f"{INITIAL},3@127.0.0.1:17579"},
            [
                (
                    "cluster.initial has the node ids 1, 2, 3, but "
                    "the data in {} was created with others"
                )
            ],
        ),
    ],
)
def test_each_key_that_differs_from_the_data_is_named(
    tmp_path: Path, changes: dict[str, str], expected: list[str]
) -> None:
    path = tmp_path / "data"
    made = identity_from_config(config_of(path))
    directory = DataDirectory.acquire(path)
    Identity.load_or_create(
        directory,
        cluster_name=made.cluster_name,
        cluster_id=made.cluster_id,
        node_id=made.node_id,
        groups=made.groups,
        replication=made.replication,
    )
    directory.release()
    config = config_of(path, **changes)
    with pytest.raises(OtherIdentityError) as caught:
        check_identity(directory, identity_from_config(config))
    *lines, advice = describe_mismatch(config, caught.value).splitlines()
    assert lines == [line.format(path) for line in expected]
    assert "node.data_dir" in advice
