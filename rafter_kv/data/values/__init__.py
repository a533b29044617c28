"""Collection types: hashes, lists, sets, sorted sets and streams."""
