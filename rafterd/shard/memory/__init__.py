"""The memory of a shard: it keeps the data below the limit, and the process close to its data.

`limit.py` measures the data and stops its growth at `maxmemory`, and `eviction.py` makes space.
`address_space.py` refuses requests that a process could not allocate.

A process keeps much of the memory that it frees. `process_metrics.py` measures that excess, and
`interpreter.py` trims the C heap. If too much remains, `reclaimer.py` moves the data together
(`defragmenter.py`) and returns Python's free pools (`free_pools.py`). docs/internals/memory.md has
the details.
"""
