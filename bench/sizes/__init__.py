"""How the CPU time of an operation grows with its size."""
