from rafter_core.sessions.batch import Batch
from rafter_kv.data.machine.steps import TOGETHER
from rafterd.kv_service.leader.entry_rules import EntryKeys
from rafterd.multiraft.routing.requests import Request


def request(*lines: bytes) -> Request:
    return Request(Batch(1, 1, 1, 1, [line.split() for line in lines]), 1, 1, None)


def test_an_entry_touches_the_keys_of_its_batches() -> None:
    keys = EntryKeys()
    writes = [request(b"SET a 1", b"@3 DEL b c"), request(TOGETHER, b"MSET d 1 e 2")]
    assert not keys.touch([], [b"a"])
    assert not keys.touch(writes[:1], [b"d", b"1"])
    assert keys.touch(writes, [b"x", b"d"])
    assert [
        key for key in (b"a", b"b", b"c", b"d", b"e", b"x") if not keys.touch(writes, [key])
    ] == [b"x"]


def test_a_keyless_command_touches_all_keys() -> None:
    keys = EntryKeys()
    assert keys.touch([request(b"FLUSHALL")], [b"a"])
    assert keys.touch([request(b"FLUSHALL"), request(b"SET b 1")], [b"a"])
