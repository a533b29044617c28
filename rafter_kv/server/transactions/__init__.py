"""Plans and commits transactions in the client's shard: see docs/internals/transactions.md."""
