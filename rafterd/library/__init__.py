"""The public library, built on `rafterd.multiraft`. No shard imports it."""
