"""Carries Pub/Sub messages from the publisher's shard to the subscribers' shards."""
