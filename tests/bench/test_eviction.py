from bench.eviction import hit_percent, zipf_batches
from tests.cluster.workload import connect
from tests.kv.fake_front_end import FakeFrontEnd, serving


def test_popular_keys_hit_once_they_were_missed() -> None:
    load = zipf_batches(10_000, 0.99)
    first = next(load)
    with serving(FakeFrontEnd(1)) as fake, connect(fake.port) as client:
        assert [hit_percent(client, first), hit_percent(client, first)] == [0, 100]
        assert 20 < hit_percent(client, next(load)) < 60
