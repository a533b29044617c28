"""Interactive transactions: commands that need the values of several groups, and scripts.

The coordinator, in the client's shard, sends each command to the leader that has its keys. See
docs/internals/transactions.md.
"""
