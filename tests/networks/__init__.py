"""Real nodes on hosts in network namespaces, for `tests/cluster/failures/test_networks.py`."""
