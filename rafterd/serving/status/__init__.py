"""What a node reports to operators, and the safety checks that rest on those reports.

`information.py` builds INFO from shared memory, which `counts.py` and `wait_sampler.py` fill.
`node_status.py` gathers the reports of all nodes for RAFTER.STATUS, and `status_report.py` merges
them. `usable_replicas.py` decides from them which replicas count toward a quorum. Readiness
(`replica_watch.py`), replica moves (`move_watch.py`) and administrative commands
(`quorum_guard.py`) all use that one decision.
"""
