"""The rules for waiting: a command waits while its client stays and its route shows life.

*Life* is a result, a page or a keepalive for any batch of the route. A leader sends keepalives
while it works, and to lock waiters while all leases are valid and its log commits. So the request
timeout, T, is an *idle timeout*. It ends an outage: no leader, no majority, a dead link or disk, or
a lock in doubt. A transaction retries through an outage of 3/4 T, or 64 conflicts.

Despite life, a command ends after T in three cases, if `ClientWait.may_drop` allows it:

- Its client has given up. It is dropped, and first recalled from the leader (`abandoned.py`).
- It has stood in a backlog, and is not part of a bulk load. It gets -BUSY (`backlog.py`).
- It is a write that cannot be taken back, and waits for another client's long command. It gets
  -TIMEOUT, since its client might otherwise send it again (`bystanders.py`).

Four waits get more time although the route is idle: a large request and a reply behind a long one
(`request_timeout.py`), a read that waits for memory (`deferred_reads.py`), and `inquiry.py`.

A *route* is this shard's queue for one group. A *detour* is a further one for connections that wait
for locks, and a *lane* one for a transaction.
"""

from typing import Final

BUSY_SECONDS: Final = 0.5
"""A leader counts as busy for this long after a keepalive."""
NO_DEADLINE_MS: Final = 1 << 30
"""As `Request.left_ms`, keeps a leader from handing back a write that has waited."""
