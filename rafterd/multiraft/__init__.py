"""The multi-Raft engine under the server and the library. It knows nothing of Redis."""
