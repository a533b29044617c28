import msgspec
import pytest

from rafter_transport import PayloadError
from rafterd.split_policy.reports import History, Report, Use
from rafterd.split_policy.survey import ROUND_SECONDS_MAX
from tests.daemon.admin_kit import receive
from tests.daemon.split_policy.kit import World


@pytest.mark.parametrize("connects", [True, False])
def test_a_round_waits_for_a_link_but_not_for_ever(connects: bool) -> None:
    world = World()
    survey, other = world.nodes[1].survey, world.nodes[2]
    other.is_up = False
    survey.begin(History())
    receive(survey, 2, 0, [["sharding-report", 0, msgspec.msgpack.encode(Report())]])  # outdated
    other.is_up = connects
    assert survey.result() is None
    world.seconds += 0 if connects else ROUND_SECONDS_MAX
    figures = survey.result()
    assert figures is not None
    assert (2 in figures.shards) == connects


def test_a_busy_shard_tells_the_leader() -> None:
    world = World()
    world.nodes[2].serve()
    world.nodes[2].survey.housekeep()
    assert (world.nodes[1].survey.busy_seconds, world.sent) == (0, 1)


@pytest.mark.parametrize(
    "body",
    [
        7,
        b"",
        *map(msgspec.msgpack.encode, [Report(float("nan")), Report(uses=[Use(1, True, (16384,))])]),
    ],
)
def test_a_malformed_report_is_refused(body: object) -> None:
    with pytest.raises(PayloadError):
        receive(World().nodes[1].survey, 2, 0, [["sharding-report", 1, body]])
