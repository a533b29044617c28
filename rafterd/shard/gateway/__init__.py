"""The one shard of `rafterd gateway`, which has no data and is a guest of the nodes."""
