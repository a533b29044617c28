"""Many raft groups in one event loop, ready to be used by a server or by another program."""
