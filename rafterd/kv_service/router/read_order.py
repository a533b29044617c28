"""Keeps a read answerable while a later write of its connection is in flight.

After a failover, a batch that is sent again may turn out to be executed. A read that was evaluated
again would then see the later write. So no write leaves with or behind a read of its connection
that the session does not keep:

- A read that precedes a write in its batch is logged too: see `logged_reads.py`.
- A write waits for the reply to a read that cannot be logged, or that is in an earlier batch.

Lanes need neither rule: a transaction waits for each call whose result it uses before it writes.
"""

from rafter_kv.data.machine.logged_reads import LOGGED_READS
from rafter_kv.data.state.databases import split_database
from rafterd.multiraft.routing.batch_forming import BATCH_COMMANDS_MAX
from rafterd.multiraft.routing.command_queue import CommandQueue
from rafterd.multiraft.routing.outbound import Route


def write_must_wait(route: Route) -> bool:
    """Return whether a connection that has a write among the next commands has a read in flight."""
    writers: set[object] | None = None
    for outbound in route.outstanding:
        if outbound.batch.write_positions is None:
            continue
        if writers is None:
            queue = route.queue
            count = min(queue.count_before_unit(), BATCH_COMMANDS_MAX) + 1  # and a unit's head
            writers = {
                slot.source for at, slot in enumerate(queue.slots[:count]) if queue.is_write(at)
            }
        if writers and not writers.isdisjoint(outbound.readers()):
            return True
    return False


def log_reads(queue: CommandQueue, count: int) -> int:
    """Prepare the first `count` commands for a batch; return how many it may take, at least one.

    A unit of writes that comes next counts as part of the batch, so it need not wait for the reply.
    """
    slots, commands = queue.slots, queue.commands
    writers: set[object] = set()
    if queue.has_units and queue.count_before_unit() == count and queue.is_write(count):
        writers.add(slots[count].source)
    reads = _reads_before_writes(queue, count, writers)
    if not all(_may_be_logged(commands[at]) for at in reads):
        count = queue.put_behind(_waiting(queue, count), count)
        reads = _reads_before_writes(queue, count, set())
    queue.log_reads(reads)
    return count


def _reads_before_writes(queue: CommandQueue, count: int, writers: set[object]) -> list[int]:
    reads: list[int] = []
    slots = queue.slots
    last: object = None  # of `writers`; the commands of a pipeline share one lookup
    for at in range(count - 1, -1, -1):
        source = slots[at].source
        if not queue.is_write(at):
            if source is last or source in writers:
                reads.append(at)
        elif source is not last:
            writers.add(source)
            last = source
    return reads


def _waiting(queue: CommandQueue, count: int) -> list[int]:
    """Return the writes behind a read that cannot be logged, and what follows them."""
    readers: set[object] = set()
    held: set[object] = set()
    waiting: list[int] = []
    for at in range(count):
        source, is_write = queue.slots[at].source, queue.is_write(at)
        if source in held or (is_write and source in readers):
            held.add(source)
            waiting.append(at)
        elif not (is_write or _may_be_logged(queue.commands[at])):
            readers.add(source)
    return waiting


def _may_be_logged(command: list[bytes]) -> bool:
    return command[0] in LOGGED_READS or split_database(command)[1][0] in LOGGED_READS
