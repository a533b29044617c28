"""Three `RawNode`s replicate a list. The program supplies time, storage and the network."""

import random

from rafter_core import Config, Membership, MemoryStorage, RawNode

IDS = (1, 2, 3)
storages = {number: MemoryStorage(Membership(IDS)) for number in IDS}
nodes = {
    number: RawNode(Config(node_id=number), storages[number], random.Random(number))
    for number in IDS
}
lists = {number: [] for number in IDS}


def handle_ready(number, node, network):
    ready = node.ready()
    network += ready.messages
    lists[number] += [entry.payload.decode() for entry in ready.committed if entry.payload]
    storages[number].store(ready)  # a real program writes to disk, and syncs if `ready.must_sync`
    network += ready.messages_after_sync
    node.storage_done(ready)
    if ready.committed:
        node.apply_done(ready.committed[-1].index)


def run(ticks):
    network = []
    for _ in range(ticks):
        for node in nodes.values():
            node.tick()
        while any(node.has_ready() for node in nodes.values()):
            for number, node in nodes.items():
                if node.has_ready():
                    handle_ready(number, node, network)
            for message in network:
                nodes[message.to].step(message)
            network.clear()


nodes[1].campaign()
run(ticks=1)
for word in (b"hello", b"raft"):
    nodes[1].propose(word)
run(ticks=3)
print(lists)
