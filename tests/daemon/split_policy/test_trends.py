"""The load of groups over time."""

from rafter_kv.slot_table import initial_table
from rafterd.config.schema import ShardingSection
from rafterd.split_policy.reports import Figures, Report, Use
from rafterd.split_policy.trends import SPLIT_ROUNDS, Trend, follow


def followed(uses: list[Use], cpus: list[float]) -> dict[int, Trend]:
    trends: dict[int, Trend] = {}
    for cpu in cpus:
        figures = Figures({(1, 0): Report(cpu, 1, uses, [(1, 0, True), (2, 0, True)])}, {1: 1})
        follow(trends, initial_table(2), figures, ShardingSection(), 5)
    return trends


def test_only_the_group_that_causes_the_work_of_a_shard_is_hot() -> None:
    trends = followed([Use(950, True, (0,)), Use(50, True, (9000,))], [1, 1, 1, 1, 0.7, 1, 1, 1, 1])
    assert (trends[1].hot_rounds, trends[1].low_seconds) == (SPLIT_ROUNDS, 0)
    assert (trends[2].hot_rounds, trends[2].low_seconds) == (0, 45)


def test_rare_cross_group_commands_do_not_count_even_if_there_are_no_others() -> None:
    assert followed([Use(1, True, (0, 9000))], [0.1] * 3)[1].cross_rounds == 0
    assert followed([Use(100, True, (0, 9000))], [0.1] * 3)[1].cross_rounds == 3
