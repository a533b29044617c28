"""The client side of a shard: its ports, and the replies that need no group.

`listeners.py` opens the client ports. `front.py` implements the `FrontEnd` that connections use,
from the parts in `connections/`, `status/` and `backups/`. Those import neither of the two.
"""
