"""Three choices that exchange their votes once per virtual second."""

from rafterd.sentinel.choice import HANDOVER_SECONDS, MasterChoice


class Nodes:
    def __init__(self) -> None:
        self.loads = {1: 10, 2: 20, 3: 15}
        self.choices = {node: MasterChoice(node, lambda: self.loads) for node in (1, 2, 3)}
        self.broken: list[set[int]] = []
        self.seconds = 0.0
        assert self.run(5) == [2, 2, 2]

    def run(self, seconds: float) -> list[int]:
        for _ in range(int(seconds)):
            self.seconds += 1
            votes = {node: choice.vote for node, choice in self.choices.items()}
            for node, choice in self.choices.items():
                ready = {other: votes[other] for other in votes if {node, other} not in self.broken}
                choice.update(ready, 2, self.seconds)
        return [choice.vote.master for choice in self.choices.values()]


def test_a_lost_master_is_replaced_at_once_and_follows_when_it_returns() -> None:
    nodes = Nodes()
    nodes.broken = [{1, 2}, {2, 3}]
    assert nodes.run(1) == nodes.run(3) == [3, 2, 3]
    nodes.broken = []
    assert nodes.run(1) == nodes.run(60) == [3, 3, 3]


def test_a_node_that_alone_misses_the_master_does_not_overrule_the_others() -> None:
    nodes = Nodes()
    nodes.broken = [{2, 3}]
    assert all(nodes.run(1) == [2, 2, 3] for _ in range(30))
    nodes.broken = []
    assert nodes.run(1) == [2, 2, 2]


def test_the_master_hands_over_only_for_a_lasting_difference_in_load() -> None:
    nodes = Nodes()
    for load in (100, 30, 100):
        nodes.loads[1] = load
        assert nodes.run(HANDOVER_SECONDS - 1) == [2, 2, 2]
    assert nodes.run(2) == [1, 1, 1]


def test_there_is_no_master_while_no_node_is_ready() -> None:
    choice = Nodes().choices[2]
    choice.update({}, 2, 6.0)
    assert choice.vote.master == 0
