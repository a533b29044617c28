"""The benchmark of how throughput grows with the number of cores."""
