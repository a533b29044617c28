"""The interface between commands and the server, and the per-shard state behind it."""
