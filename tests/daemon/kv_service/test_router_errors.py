"""The router's failures have no Redis error codes; the server adds them."""

from pathlib import Path

from rafter_core.sessions.outcome import RequestOutcome
from rafterd.kv_service.router_errors import REPLIES
from rafterd.multiraft.routing import router
from tests.daemon.engine_bench import run
from tests.daemon.shard_kit import RunningServices, make_config

NOTHING = "nothing was executed"


def test_every_failure_of_the_router_has_a_reply_with_its_status() -> None:
    failures = {value for value in vars(router).values() if isinstance(value, RequestOutcome)}
    assert failures == REPLIES.keys()
    assert all(REPLIES[each].status is each.status and each[0] != "-" for each in failures)


def test_the_replies_are_as_released() -> None:
    assert [*REPLIES.values()] == [
        f"-CLUSTERDOWN No Raft leader for this key's group; {NOTHING}",
        (
            "-CLUSTERDOWN This key's group is not served: its log on this node is damaged, see the "
            f"server's own log; {NOTHING}"
        ),
        f"-CLUSTERDOWN This node was removed from the cluster: connect to another; {NOTHING}",
        "-TIMEOUT The outcome is unknown: the command may have been executed, or may be later",
        f"-MISCONF The disk of the group's leader is full; {NOTHING}",
        f"-BUSY The group has too many client sessions; {NOTHING}",
    ]


def test_the_router_of_a_shard_delivers_them(tmp_path: Path) -> None:
    async def main() -> None:
        async with RunningServices(make_config(tmp_path)) as running:
            assert running.services.host.router.errors is REPLIES

    run(main())
