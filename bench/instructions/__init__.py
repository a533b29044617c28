"""Counts the instructions of compiled servers under callgrind; see `__main__`."""
