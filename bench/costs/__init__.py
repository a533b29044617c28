"""The CPU time of every data command, compared with Redis."""
