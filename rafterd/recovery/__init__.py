"""Offline repairs that rewrite a node's logs: `rafterd recover` and `rafterd wal skip`."""
