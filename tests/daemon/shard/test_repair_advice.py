"""The advice for an operator about a damaged replica."""

from rafterd.shard.repairs import repair_advice


def test_a_repair_is_promised_only_where_others_have_the_data() -> None:
    assert "rebuilt from the other replicas" in repair_advice(3, (1, 2, 3))
    assert repair_advice(3, (3,)).startswith("no other node has its data: restore the data directo")
