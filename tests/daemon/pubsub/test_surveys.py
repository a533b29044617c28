from __future__ import annotations

from rafter_kv.server.front_end.message_hub import CHANNEL, PATTERN
from tests.daemon.pubsub.kit import NODES, Listener, World


def test_questions_about_channels_are_answered_for_all_nodes() -> None:
    world = World(NODES)
    for number, place in enumerate(world.shards):
        shard = world.shards[place]
        for name in (b"all", b"only %d" % number):
            world.result(shard.subscribe(Listener(), name))
        world.result(shard.subscribe(Listener(), b"*", PATTERN))
    shard = world.shards[1, 0]
    hub = shard.hub
    names = world.result(shard.ask(lambda slot, at: hub.find_names(CHANNEL, b"*", slot, at)))
    assert isinstance(names, list)
    assert sorted(names, key=str) == [b"all", *(b"only %d" % n for n in range(5))]
    names = world.result(shard.ask(lambda slot, at: hub.find_names(CHANNEL, b"*4", slot, at)))
    assert names == [b"only 4"]
    assert world.result(shard.ask(lambda slot, at: hub.count_names(PATTERN, slot, at))) == 1
    asked = [b"all", b"only 2", b"none", b"all"]
    counts = shard.ask(lambda slot, at: hub.count_subscribers(CHANNEL, asked, slot, at))
    assert world.result(counts) == [b"all", 5, b"only 2", 1, b"none", 0, b"all", 5]
