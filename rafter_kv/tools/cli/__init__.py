"""rafter-cli. Its entry point is in `commands`, which the server need not import."""
