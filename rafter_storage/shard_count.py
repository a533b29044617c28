"""Changing the number of shards of a stopped node: the log of each group moves to its new shard.

First the logs of all groups are copied to a new layout, and synced. Each shard gets a log with a
first segment there, also a shard without groups. Then the identity is replaced: this is the moment
of the change. Then the old layout is removed. Nothing is written to the old logs, except by their
recovery. So after a crash at any time either the old layout is valid or the new one, and the next
start removes the other. Snapshots do not move: their paths do not depend on shards.

The first start of a node is the change from no shards to the configured number.
"""

import contextlib
import errno
import logging
from collections.abc import Callable

from rafter_core.log_event import LogEvent
from rafter_storage.data_directory import DataDirectory, remove_tree
from rafter_storage.errors import CorruptionError, DataDirectoryError, StorageError
from rafter_storage.identity import Identity
from rafter_storage.layout_writer import GroupCopy, LayoutWriter, ReshardingProgress, group_copy
from rafter_storage.segment import draw_seed

logger = logging.getLogger(f"rafter.{__name__}")


def apply_shard_count(
    directory: DataDirectory,
    identity: Identity,
    shards: int,
    *,
    shard_of: Callable[[int, int], int],
    segment_bytes: int,
    report: Callable[[ReshardingProgress], None] = lambda _: None,
    draw: Callable[[], int] = draw_seed,
) -> Identity:
    """Make sure that the node has logs for `shards` shards, and remove other layouts.

    Called at each start, before the shards start, as it may open their logs. `identity` is what
    `load_or_create` returned. Returns the identity that is in the directory from then on, durably.
    `shard_of(group, shards)` is the shard that owns a group. `report` is called now and then while
    groups are copied. `draw` draws the seeds of new segments.

    Raises `DataDirectoryError` if the number of shards cannot be changed, because a log is damaged
    or lost, or because the disk is full or fails. The old logs are still valid then. Only if the
    identity could not be replaced, the new logs may be valid instead. Calling this again is safe in
    each case.
    """
    remove_other_layouts(directory, identity.layout)
    if identity.shards == shards:
        return identity
    target = identity._replace(layout=identity.layout + 1, shards=shards)
    writer = LayoutWriter(directory, target, segment_bytes, report, draw)
    try:
        _copy_groups(writer, identity, shard_of)
    except (OSError, StorageError) as error:
        remove_other_layouts(directory, identity.layout)
        wanted_bytes = writer.wanted_bytes if _is_disk_full(error) else 0
        raise _refusal(identity, shards, error, wanted_bytes) from error
    try:
        target.store(directory)
    except OSError as error:
        what = f"the change of node.shards from {identity.shards} to {shards}"
        raise DataDirectoryError(
            f"{what if identity.layout else 'the making of the logs'} could not be completed: "
            f"{directory.identity_path} could not be replaced: {error}\n"
            "nothing is lost: the next start resumes or retries"
        ) from error
    remove_other_layouts(directory, target.layout)
    return target


def _refusal(
    identity: Identity, shards: int, error: Exception, wanted_bytes: int
) -> DataDirectoryError:
    """Return the error for logs that cannot be made; `wanted_bytes` is 0 if there was space."""
    if not identity.layout:
        space = f"; they take {wanted_bytes} bytes" if wanted_bytes else ""
        return DataDirectoryError(
            f"the logs of this node cannot be created: {error}{space}\n"
            "there is nothing to lose yet: the next start tries again"
        )
    space = f"; the copy of the logs takes about {wanted_bytes} bytes" if wanted_bytes else ""
    return DataDirectoryError(
        f"node.shards cannot change from {identity.shards} to {shards}: {error}{space}\n"
        f"nothing was changed; node.shards = {identity.shards} starts the node as before"
    )


def remove_other_layouts(directory: DataDirectory, layout: int) -> None:
    """Remove all layouts but one, as far as possible. The identity must name that one durably."""
    try:
        for other in directory.layouts():
            if other != layout:
                tree = directory.layout_directory(other)
                remove_tree(directory.files, tree)
                logger.info(LogEvent("unused logs removed", directory=tree))
    except OSError as error:
        # They only take space, and the next start tries again.
        logger.warning(LogEvent("unused logs not removed", error=error))


def _is_disk_full(error: BaseException | None) -> bool:
    while error is not None:
        if isinstance(error, OSError) and error.errno in {errno.ENOSPC, errno.EDQUOT}:
            return True
        error = error.__cause__
    return False


def _copy_groups(
    writer: LayoutWriter, identity: Identity, shard_of: Callable[[int, int], int]
) -> None:
    """Copy all groups from the old layout. On return the new one is complete and durable.

    Raises `OSError` and `StorageError`.
    """
    writer.check_place()
    with contextlib.ExitStack() as stack:
        managers = []
        shards: list[list[GroupCopy]] = [[] for _ in range(writer.target.shards)]
        for shard in range(identity.shards):
            manager = writer.open_log(identity.layout, shard, stack)
            managers.append(manager)
            if damage := manager.shard_damage or manager.truncation:
                raise CorruptionError(damage, None)
            for group, damage in sorted(manager.damaged.items()):
                raise CorruptionError(damage, group)
            for group in manager.groups():
                owner = shard_of(group, identity.shards)
                if owner != shard:
                    wal = writer.directory.wal_directory(identity.layout, shard)
                    raise DataDirectoryError(
                        f"{wal} has the group {group}, which belongs to shard {owner}: the valid "
                        "copy is unknown"
                    )
                shards[shard_of(group, len(shards))].append(group_copy(manager, group))
        live_bytes = sum(manager.statistics().live_bytes for manager in managers)
        initial = {shard_of(group, len(shards)) for group in range(identity.groups + 1)}
        writer.write(shards, live_bytes, initial)
        for manager in managers:
            manager.close()
