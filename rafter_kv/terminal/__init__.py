"""Shared by rafterd and rafter-cli: terminal output, input files and environment variables."""
