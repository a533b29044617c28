"""What the Redis server adds to routing: key locks, wait queues, scripts and in-doubt recovery."""
