"""The environment of a shard."""

from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafterd.multiraft.engine.environment import Environment


def test_the_default_environment_is_real_and_injects_nothing() -> None:
    environment = Environment()
    assert environment.files is REAL_FILE_SYSTEM
    assert 0 <= environment.random_bits(3) < 8
    assert not environment.buggify("anything")
    assert environment.elapsed_seconds() <= environment.elapsed_seconds()
