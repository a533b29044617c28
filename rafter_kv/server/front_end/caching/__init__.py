"""The state of client-side caching."""
