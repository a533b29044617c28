"""Sends a command to its groups: fan-out, SCAN and blocking commands."""
