"""Goodput and latency at and past the capacity of a server."""
