"""Exactly-once execution of opaque commands: the batch format, sessions and completions."""
