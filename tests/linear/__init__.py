"""A linearizability checker for client histories.

A run is recorded as a `history.History`. `checker.check` searches an order of its operations that
explains every answer and agrees with real time; `cheap` has further checks whose cost is bounded.
`python -m tests.linear FILE...` checks saved histories again. `planting` makes histories that are
valid, or have a known anomaly, to test the checks.
"""
