"""A recovery or an import that was interrupted can be repeated."""

import contextlib

import pytest

from rafter_storage.identity import Identity
from rafterd import import_group, recover_groups
from rafterd.library.catalog.records import Catalog
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.multiraft.machines import Counter
from tests.support.waiting import until


@contextlib.contextmanager
def interrupted(cls, stored=0):
    """Interrupt the block when it is about to store a file, after it has done so `stored` times."""
    store, calls = cls.store, iter(range(stored))

    def store_or_stop(self, directory):
        if next(calls, None) is None:
            raise KeyboardInterrupt
        store(self, directory)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cls, "store", store_or_stop)
        with pytest.raises(KeyboardInterrupt):
            yield


@with_nodes
async def test_the_interrupted_recovery_of_a_removed_replica_stops_no_other(nodes):
    one, _, _ = await nodes.three()
    await nodes.stop(3)
    await one.remove(3)
    await one.propose(b"1")
    with interrupted(Identity):
        recover_groups(nodes.configs[3].data, lost=[1, 2])
    assert len(recover_groups(nodes.configs[3].data, lost=[1, 2])) == 1
    three = await nodes.open(3)
    await until(lambda: three.status().failure or one.status().failure)
    assert one.status().failure == ""
    assert "since they removed" in three.status().failure
    assert await one.propose(b"1") == 3


@pytest.mark.slow
@pytest.mark.parametrize(("cls", "stored"), [(Catalog, 0), (Identity, 0), (Catalog, 1)])
@with_nodes
async def test_an_interrupted_import_leaves_nothing_in_the_next(nodes, cls, stored):
    one, _, _ = await nodes.three(how="create_group")
    await one.export(nodes.path / "backup")
    await one.propose(b"1")
    await one.export(nodes.path / "later")
    await nodes.stop(1, 2, 3)
    with interrupted(cls, stored):
        import_group(nodes.config(1), 2, nodes.path / "later", members=[1])
    import_group(nodes.config(1), 2, nodes.path / "backup", members=[1])
    node = await nodes.start(1)
    assert await (await node.open_group(2, Counter)).read("value", timeout=30) == 1
