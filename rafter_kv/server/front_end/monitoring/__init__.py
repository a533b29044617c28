"""What INFO, SLOWLOG, LATENCY and MONITOR report, and samples of key use."""
