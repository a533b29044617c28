"""Commands with many keys have the same results in a table that is large enough for prefetching."""

from random import Random

import pytest

from rafter_kv.data.machine.effects import begin_command
from rafter_kv.data.state.key_usage import KeyUsage, UsageRules
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.prefetch import KEYS_MIN, TABLE_BYTES_MIN
from rafter_kv.data.state.table.hashing import BUCKET_COUNT


@pytest.mark.parametrize("tracks_usage", [False, True])
def test_mset_and_mget_agree_with_a_dict(tracks_usage: bool) -> None:
    random, keyspace = Random(1), KeySpace()
    keyspace.usage = KeyUsage(UsageRules(), BUCKET_COUNT) if tracks_usage else None
    model: dict[bytes, bytes] = {}
    for count in [KEYS_MIN - 1, KEYS_MIN, 64, 65, 128, 129, 300] * 4:
        keys = [b"key:%d" % random.randrange(3000) for _ in range(2 * count)]
        pairs = [(key, random.randbytes(random.randrange(800))) for key in keys[:count]]
        begin_command(keyspace, [b"MSET", *[word for pair in pairs for word in pair]], 1)
        model.update(pairs)
        assert begin_command(keyspace, [b"MGET", *keys], 1) == [model.get(key) for key in keys]
    assert keyspace.table.pages.used_bytes > 2 * TABLE_BYTES_MIN
