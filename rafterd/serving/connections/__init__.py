"""The client connections of a node, which are spread over its shards.

A shard accepts connections (`accept_queue.py`), numbers them (`client_ids.py`), and bounds their
memory (`client_budget.py`). It passes them to another shard if that has spare CPU:
`load_gauge.py` measures, `connection_placement.py` decides, and `connection_mover.py` acts.

Commands such as CLIENT LIST, MONITOR and ACL concern the whole node. The `node_*.py` modules hold
that state, and reach the other shards through `shard_queries.py` and `client_search.py`.
`cluster_queries.py` extends some of them to other nodes and to gateways.
"""
