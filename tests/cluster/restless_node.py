"""A rafterd whose connections keep moving between its shards, whatever the load.

Run it in place of `rafterd`, by `Node.module` or `kit.MODULE`.
"""

import runpy

from rafterd.serving.connections.connection_mover import RESTLESS
from rafterd.shard.client_services import REAL_ENVIRONMENT

if __name__ == "__main__":
    object.__setattr__(REAL_ENVIRONMENT, "buggify", RESTLESS.__eq__)
    runpy.run_module("rafterd", run_name="__main__")
