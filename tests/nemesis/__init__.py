"""Fault injection on real clusters on loopback, with checks of the client histories.

`python -m tests.nemesis --minutes N` runs rounds of about a minute. `plan` derives a round from a
seed. `cluster` and `faults` execute it, while `clients` run the `workload` and record replies.
`judge` checks the history, `page` plots it, and `main` summarizes. `references` runs the same
checks on etcd and Redis.
"""
