"""Imports from the files or the replication stream of Redis. Restores use the same writers."""
