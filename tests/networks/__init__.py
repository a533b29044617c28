"""Real nodes on hosts in network namespaces. `tests/cluster/test_networks.py` runs them."""
