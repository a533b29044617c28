"""Which shards a survey reaches."""

from rafterd.split_policy.reports import History
from tests.daemon.split_policy.kit import World


def test_a_round_includes_this_node_and_skips_nodes_that_never_connected() -> None:
    survey = World().nodes[1].survey
    survey.begin(History())
    figures = survey.result()
    assert figures is not None
    assert figures.shards == {1: 1, 2: 1}
