"""Decides which slots move to which group. See docs/sharding-policy.md."""
