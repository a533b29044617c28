"""Configuration for the tests that use cluster clients."""

CLUSTER_MODE_LINE = 'announce_mode = "cluster"'
CLUSTER_MODE = {"client": CLUSTER_MODE_LINE}
"""For `extra` of a `Cluster`."""
