"""The leader's side of a Redis group: admission, key locks, wait queues and scripts."""
