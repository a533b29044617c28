"""The records of unfinished commands, scans and transactions."""
