import tracemalloc

from rafter_kv.data.rdb.spool import spooled


def test_records_come_back_in_order_without_staying_in_memory() -> None:
    tracemalloc.start()
    try:
        with spooled() as spool:
            for number in range(200):
                spool.append([number, {b"field": bytes(100_000)}])
            assert [number for number, _ in spool] == [*range(200)]
        assert tracemalloc.get_traced_memory()[1] < 12 << 20
    finally:
        tracemalloc.stop()
