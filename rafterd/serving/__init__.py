"""The client side of a shard: listeners, and replies that need no group (INFO, RAFTER.STATUS)."""
