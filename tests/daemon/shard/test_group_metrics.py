"""The counters of a shard's groups, over a whole shard on a loop of the test."""

from __future__ import annotations

from pathlib import Path

from rafter_core.sessions.batch import Batch
from rafter_storage.errors import CorruptionError, Damage
from rafterd.counters import Counter, GroupCounter
from rafterd.multiraft.routing.requests import Request
from tests.daemon.engine_bench import run
from tests.daemon.shard_kit import RunningServices, make_config
from tests.support.waiting import until


def test_keys_and_sessions_are_counted_until_the_group_is_out_of_service(tmp_path: Path) -> None:
    async def main() -> None:
        async with RunningServices(make_config(tmp_path, groups=2)) as running:
            await running.lead()
            services, counters = running.services, running.shared.counter_words(0)
            for group in (1, 2):
                batch = Batch(group, 5, 1, 1, [[b"SET", b"k%d" % group, b"v"]])
                services.host.services[group].submit(Request(batch, group, 1, None))
            await until(lambda: all(running.machine(group).key_count for group in (1, 2)))
            services.publish()
            assert counters[Counter.SESSIONS] == 2
            assert counters[Counter.PROPOSALS_PENDING] == 0
            assert [running.shared.get_group(group, GroupCounter.KEYS) for group in (1, 2)] == [
                1,
                1,
            ]
            damage = CorruptionError(Damage(tmp_path, 0, "bad checksum"), 1)
            services.engine.condemn(services.engine.replicas[1], damage)
            services.publish()
            assert counters[Counter.SESSIONS] == 1

    run(main())
