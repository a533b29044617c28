"""With `hold_upgrade`, groups keep the rules of the previous release."""

import asyncio

import pytest

from rafterd.objects import Dict, DictState2, ObjectMachine, Unsupported, proxy
from rafterd.prometheus import NodeCollector
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.objects.kit import Bank, Bank2, Replica, agree


def held(cls):
    machine = ObjectMachine(cls)
    machine.holds_upgrade = True
    return machine


def test_one_member_holds_the_rules_of_a_class_also_while_it_is_down():
    leader, follower = ObjectMachine(Bank), held(Bank)
    assert b"after 0.6.0" not in agree(leader, follower)
    assert agree(leader, follower) is agree(leader, absent=1) is None
    follower.holds_upgrade = False
    assert b"after 0.6.0" in agree(leader, follower)


def test_a_hold_that_comes_too_late_is_not_reported_and_blocks_no_version_of_the_class():
    replica, late = Replica(Bank), held(Bank2).describe_program()
    replica.restart(Bank2)
    replica.settle(late)
    assert replica.machine.query("version") == 2
    assert not replica.machine.is_held_by(late)


@with_nodes
async def test_status_metrics_and_errors_say_how_to_finalize(nodes):
    async def start(node, **settings):
        return await (await nodes.start(node, (1, 2), **settings)).create_group(1, Dict.machine)

    def gauges(node):
        found = {each.name: each.samples[0].value for each in NodeCollector(nodes[node]).collect()}
        names = "upgrade_held", "group_upgrade_held", "group_warning"
        return [found[f"rafter_library_{name}"] for name in names]

    one, _ = await asyncio.gather(start(1), start(2, hold_upgrade=True))
    await Dict(one, int, timeout=30).set("n", 1, keep_ttl=True)
    with pytest.raises(Unsupported, match=r"is held.*without `hold_upgrade`"):
        await proxy(DictState2, one, timeout=2).skip_to(0)
    assert one.status().warning.endswith("restart node 2 without hold_upgrade")
    assert (gauges(1), gauges(2)) == ([0, 1, 0], [1, 1, 0])
    await nodes.stop(2)
    await start(2)
    await proxy(DictState2, one, timeout=30).skip_to(0)
    assert (one.status().warning, gauges(1)) == ("", [0, 0, 0])
