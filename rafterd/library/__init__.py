"""The multi-raft library. It imports neither `rafter_kv` nor the rest of `rafterd`."""
