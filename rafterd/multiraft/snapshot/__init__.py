"""Snapshots of groups: taking, keeping, sending and installing them."""
