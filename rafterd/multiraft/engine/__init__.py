"""Rounds over many raft groups in one event loop: replicas, their log and their messages."""
