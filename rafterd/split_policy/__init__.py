"""Decides which slots move to which group. See docs/internals/sharding-policy.md."""
