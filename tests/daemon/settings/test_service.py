import asyncio
from pathlib import Path

from rafter_kv.results import OK, Result
from tests.daemon.shard_kit import RunningServices, make_config


def test_a_restarted_shard_has_its_users_and_settings_before_any_election(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with RunningServices(make_config(tmp_path, client__requirepass="x")) as running:
            await running.lead()
            cluster = running.services.front.node_users.cluster
            assert cluster is not None
            replies: list[Result] = []
            later = {b"bob": b"user bob on nopass +@all -command-of-a-later-version"}
            cluster.change(lambda _: (later, OK), {"timeout": "9"}, replies.append)
            assert await running.tick_until(lambda: replies) == [OK]
        async with RunningServices(make_config(tmp_path)) as running:
            front = running.services.front
            assert front.limits.idle_seconds == 9
            assert [*map(front.clients.users[b"default"].accepts, (b"x", b"y"))] == [True, False]
            assert not front.clients.users[b"bob"].is_on

    asyncio.run(scenario())
