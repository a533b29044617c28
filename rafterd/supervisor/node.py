"""Start of a node: lock the data directory, check the ports, then run the supervisor.

A start that must fail fails here, before the first fork, with the reason. The exit code is 1, or 2
for data of a newer version.
"""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from rafter_core.log_event import LogEvent
from rafter_core.newer_data import is_newer_data
from rafter_kv.compilation import describe
from rafter_kv.terminal.printing import announce
from rafter_storage.data_directory import DataDirectory
from rafter_storage.errors import LockedError, StorageError
from rafter_storage.identity import Identity, OtherIdentityError
from rafter_storage.layout_writer import ReshardingProgress
from rafter_storage.runs import begin_run
from rafter_storage.shard_count import apply_shard_count
from rafterd import __version__, logs
from rafterd.boot import EXIT_FAILURE, EXIT_NEEDS_OPERATOR
from rafterd.cluster_settings.files import change_files, read_files
from rafterd.cluster_settings.resets import take_reset
from rafterd.config.check import listening_ports
from rafterd.config.default_shards import default_shards
from rafterd.config.loading import LoadedConfig
from rafterd.config.maxmemory import with_maxmemory
from rafterd.config.schema import SETTINGS, Config
from rafterd.config.secret_file import with_password
from rafterd.config.sources import ignored_variables
from rafterd.config.tls import NodeTls
from rafterd.config.warnings import config_warnings, founding_warnings
from rafterd.multiraft.declarations import Change
from rafterd.multiraft.placement import shard_of_group
from rafterd.multiraft.shared import SharedState
from rafterd.supervisor.bootstrap import (
    Probation,
    with_stored_groups,
)
from rafterd.supervisor.forking import (
    REFUSALS,
    import_shard,
    prepare_to_fork,
    raise_descriptor_limit,
)
from rafterd.supervisor.http_handler import make_http_handler
from rafterd.supervisor.node_identity import describe_mismatch, identity_from_config
from rafterd.supervisor.notify import Notifier, watchdog_seconds
from rafterd.supervisor.ports import (
    check_ports_are_free,
    clear_unix_socket,
    open_listener,
)
from rafterd.supervisor.shard_process import RunShard
from rafterd.supervisor.status import banner
from rafterd.supervisor.supervisor import Supervisor

logger = logging.getLogger(f"rafter.{__name__}")

LOCK_WAIT_SECONDS = 3.0
"""How long to wait for the lock, which the shards of a killed supervisor hold until they exit."""
LOCK_RETRY_SECONDS = 0.05

REPORT_SECONDS = 5.0
"""Time between two reports of the progress."""
EXTENSION_SECONDS = 60.0
"""How much more time the start asks for, at each report: far more than REPORT_SECONDS."""


def run_node(
    config: Config,
    *,
    reload: Callable[[], LoadedConfig],
    show_banner: bool = False,
    run_shard: RunShard | None = None,
) -> int:
    """Run a node until a signal stops it; return its exit code.

    `reload` reads the configuration again, on SIGHUP. `run_shard` replaces what a shard process
    runs; it returns the exit code of the process.
    """
    logs.configure(config.log.level, config.log.format, {"node": config.node.id})
    for warning in (*config_warnings(config), *ignored_variables(os.environ)):
        logger.warning(LogEvent("configuration warning", warning=warning))
    os.umask(0o077)
    raise_descriptor_limit()
    default = default_shards(config.node)
    if default.shards == config.node.shards and default.limit != "cores":
        logger.info(LogEvent("default number of shards", **default._asdict()))
    try:
        directory = _lock_data_directory(Path(config.node.data_dir))
        probation = Probation(config, directory)
    except StorageError as error:
        return _refuse(error)
    status = EXIT_NEEDS_OPERATOR
    if not probation.has_stood_down:
        status = _serve(config, directory, probation, reload, show_banner, run_shard)
    directory.release()
    if probation.has_stood_down:
        logs.print_error(probation.advice)
        return EXIT_NEEDS_OPERATOR
    return status


def _serve(
    config: Config,
    directory: DataDirectory,
    probation: Probation,
    reload: Callable[[], LoadedConfig],
    show_banner: bool,
    run_shard: RunShard | None,
) -> int:
    """Run the node on its locked directory. Return its exit code."""
    notifier = Notifier(os.environ)
    try:
        config = with_stored_groups(config)
        identity = _load_identity(config, directory)
        is_restart = identity.shards > 0
        ports = listening_ports(config)
        check_ports_are_free(ports)
        clear_unix_socket(config.client.unixsocket)
        tls = NodeTls(config)
        complete_config = _complete(config)
        files = read_files(complete_config)
        # After the checks, so that the start that follows a refused one is not a restart.
        identity = reshard(config, directory, identity, notifier)
        begin_run(directory.files, directory.path)
        http_listener = open_listener(ports[-1])
    except OtherIdentityError as error:
        return _refuse(describe_mismatch(config, error))
    except REFUSALS as error:
        return _refuse(error)
    shared = SharedState(config.node.shards, config.cluster.groups, config.nodes)
    change_files(shared, lambda _: files)

    def on_serving() -> None:
        logger.info(LogEvent("node serves", clients=config.client.listen))
        if show_banner:
            announce(banner(config))

    supervisor = Supervisor(
        complete_config,
        identity,
        run_shard=run_shard or import_shard(),
        shared=shared,
        notifier=notifier,
        tls=tls,
        is_restart=is_restart,
        watchdog_seconds=watchdog_seconds(os.environ, os.getpid()),
        on_serving=on_serving,
        reload_log_level=lambda: _reload(config, reload, shared),
    )
    supervisor.serve_http(http_listener, make_http_handler(config, shared, supervisor))
    _log_start(config)

    def poll() -> bool:
        take_reset(directory.path, shared)
        return probation.poll(shared)

    prepare_to_fork()
    status = supervisor.run(poll)
    if not probation.has_stood_down:
        logger.info(LogEvent("node stopped", status=status))
    return status


def _log_start(config: Config) -> None:
    logger.info(
        LogEvent(
            "node starts",
            version=__version__,
            code=describe(),
            cluster=config.cluster.name,
            shards=config.node.shards,
            groups=config.cluster.groups,
            data_dir=config.node.data_dir,
        )
    )


def _load_identity(config: Config, directory: DataDirectory) -> Identity:
    wanted = identity_from_config(config)
    identity = Identity.load_or_create(
        directory,
        cluster_name=wanted.cluster_name,
        cluster_id=wanted.cluster_id,
        node_id=wanted.node_id,
        groups=wanted.groups,
        replication=wanted.replication,
    )
    if identity.recovered:
        # Explains later why older data may differ from another node's.
        logger.info(LogEvent("node was recovered alone", time=identity.recovered))
    return identity


def _lock_data_directory(path: Path) -> DataDirectory:
    deadline = time.monotonic() + LOCK_WAIT_SECONDS
    # The path may contain symbolic links. Inside the directory they are refused.
    path = Path(os.path.realpath(path))
    while True:
        try:
            return DataDirectory.acquire(path)
        except LockedError:
            if time.monotonic() >= deadline:
                raise
        time.sleep(LOCK_RETRY_SECONDS)


def _reload(running: Config, reload: Callable[[], LoadedConfig], shared: SharedState) -> str:
    """Read and apply the files again, and log what needs a restart. Returns the log level."""
    config = with_stored_groups(reload().config)
    client = replace(config.client, acl_file=running.client.acl_file)
    files = read_files(_complete(replace(config, client=client)))
    change_files(
        shared, lambda old: replace(files, first=old.first, loads=old.loads, reset=old.reset)
    )
    for key, setting in SETTINGS.items():
        if setting.change is not Change.RELOAD and setting.value(config) != setting.value(running):
            logger.warning(LogEvent("change waits for restart", key=key))
    logs.set_level(config.log.level)
    return config.log.level


def _complete(config: Config) -> Config:
    """Complete the configuration with values from files and from the system."""
    return with_maxmemory(with_password(config))


def _refuse(reason: Exception | str) -> int:
    """Print why the node does not start; return its exit code."""
    logs.print_error(reason)
    is_newer = isinstance(reason, Exception) and is_newer_data(reason)
    return EXIT_NEEDS_OPERATOR if is_newer else EXIT_FAILURE


def reshard(
    config: Config, directory: DataDirectory, identity: Identity, notifier: Notifier
) -> Identity:
    """Give each configured shard a log, and move the groups there if `node.shards` has changed.

    Returns the identity of the directory from now on, which is durable. Raises StorageError; the
    node can then start with the old number of shards.
    """
    shards = config.node.shards
    if not identity.shards:
        for warning in founding_warnings(config):
            logger.warning(LogEvent("configuration warning", warning=warning))
    has_changed = identity.shards not in (0, shards)
    if has_changed:
        logger.info(LogEvent("node.shards changes", before=identity.shards, now=shards))
    new_identity = apply_shard_count(
        directory,
        identity,
        shards,
        shard_of=shard_of_group,
        segment_bytes=config.storage.segment_bytes,
        report=ReshardingReporter(notifier, time.monotonic),
    )
    if has_changed:
        logger.info(LogEvent("node.shards has changed", before=identity.shards, now=shards))
    return new_identity


class ReshardingReporter:
    """Logs the progress of a change of `node.shards`, at most once in REPORT_SECONDS.

    Each report also extends the time-out of the service manager for the start.
    """

    def __init__(self, notifier: Notifier, now_seconds: Callable[[], float]) -> None:
        self._notifier = notifier
        self._now_seconds = now_seconds
        self._next_seconds = now_seconds()

    def __call__(self, progress: ReshardingProgress) -> None:
        """Report the progress, if a report is due."""
        now_seconds = self._now_seconds()
        if now_seconds < self._next_seconds:
            return
        self._next_seconds = now_seconds + REPORT_SECONDS
        self._notifier.send(f"EXTEND_TIMEOUT_USEC={int(EXTENSION_SECONDS * 1e6)}")
        logger.info(LogEvent("groups are copied", **progress._asdict()))
