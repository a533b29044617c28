"""With `hold_upgrade`, groups keep the rules of the previous release."""

import asyncio

import msgspec
import pytest

from rafterd.objects import DictState2, ObjectMachine, Unsupported, command, proxy, replicated
from rafterd.objects.methods import new_in_release
from rafterd.objects.replies import RETURNED
from rafterd.prometheus import NodeCollector
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.objects.kit import Bank2, agree


def held(cls):
    machine = ObjectMachine(cls)
    machine.holds_upgrade = True
    return machine


def settle(*machines, absent=0):
    while agree(*machines, absent=absent):
        pass


class Mailbox:
    """Stands for a ready type that has gained a command in this release."""

    letters: int = 0

    @command
    def post(self) -> None:
        self.letters += 1

    @command
    @new_in_release
    def empty(self) -> None:
        self.letters = 0


def has_new_command(machine):
    return machine.apply([Mailbox.empty.encode()])[0][0] == RETURNED


def test_one_member_holds_a_new_command_also_while_it_is_down():
    leader, follower = ObjectMachine(Mailbox), held(Mailbox)
    settle(leader, follower)
    settle(leader, absent=1)
    assert not has_new_command(leader)
    follower.holds_upgrade = False
    settle(leader, follower)
    assert has_new_command(leader)
    assert not leader.is_held_by(held(Mailbox).describe_program()), "that hold comes too late"


def test_a_hold_keeps_neither_the_rules_of_0_6_0_nor_a_version_of_the_class():
    leader, follower = held(Bank2), held(Bank2)
    assert b"after 0.6.0" in agree(leader, follower)
    assert leader.query("version") == 2


def test_a_hold_keeps_no_command_of_0_9_0_and_the_hold_of_that_release_is_ignored():
    offers = msgspec.msgpack.decode(held(DictState2).describe_program())
    offers[-1][1] = [offers[-1][1][0].replace('"held_level":8', '"held_level":7')]
    leader, program = held(DictState2), msgspec.msgpack.encode(offers)
    assert leader.is_held_by(leader.describe_program())
    assert not leader.is_held_by(program)
    settle(leader)
    assert leader.apply([DictState2.skip_to.encode(0)])[0][0] == RETURNED


@pytest.mark.slow
@with_nodes
async def test_status_metrics_and_errors_say_how_to_finalize(nodes):
    async def start(node, **settings):
        return await (await nodes.start(node, (1, 2), **settings)).create_group(
            1, replicated(Mailbox)
        )

    def gauges(node):
        found = {each.name: each.samples[0].value for each in NodeCollector(nodes[node]).collect()}
        names = "upgrade_held", "group_upgrade_held", "group_warning"
        return [found[f"rafter_library_{name}"] for name in names]

    one, _ = await asyncio.gather(start(1), start(2, hold_upgrade=True))
    await proxy(Mailbox, one, timeout=30).post()
    with pytest.raises(Unsupported, match=r"is held.*without `hold_upgrade`"):
        await proxy(Mailbox, one, timeout=2).empty()
    assert one.status().warning.endswith("restart node 2 without hold_upgrade")
    assert (gauges(1), gauges(2)) == ([0, 1, 0], [1, 1, 0])
    await nodes.stop(2)
    await start(2)
    await proxy(Mailbox, one, timeout=30).empty()
    assert (one.status().warning, gauges(1)) == ("", [0, 0, 0])
