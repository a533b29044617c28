"""The subscriptions of one shard, and message delivery to its connections."""
