"""The checks of `rafterd config check` on this machine: files, data, memory and ports.

`node.run_node` makes the same checks at a start, and stops at the first problem. This module
reports all problems and changes nothing. It may run as another user than the node, and while the
node runs.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import NamedTuple

import msgspec

from rafter_storage.data_directory import DataDirectory, check_privacy
from rafter_storage.directory_verification import holder_of
from rafter_storage.errors import StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.identity import OtherIdentityError, check_identity
from rafter_transport.tls import TlsError
from rafterd.config.check import listening_ports
from rafterd.config.maxmemory import MaxmemoryError, with_maxmemory
from rafterd.config.schema import SETTINGS, Config
from rafterd.config.secret_file import PasswordError, UsersError, read_users, with_password
from rafterd.config.tls import NodeTls
from rafterd.config.warnings import founding_warnings
from rafterd.multiraft.declarations import PATH
from rafterd.supervisor.node_identity import describe_mismatch, identity_from_config
from rafterd.supervisor.ports import PortError, check_ports_are_free

CREDENTIALS = "/run/credentials/"
"""The directory of the files of LoadCredential=, which exists while the service runs."""
ANY_SERVICE = -1
"""Stands for any user but root."""
TLS_KEYS = ("tls_certificate", "tls_key", "tls_ca")


class Findings(NamedTuple):
    """Why a start may fail: `problems` must be corrected, `warnings` may be gone at the start."""

    problems: list[str]
    warnings: list[str]


def check_start(config: Config) -> Findings:
    """Check everything that a start needs. If root checks, any user may run the node."""
    found = Findings([], [])
    reader = ANY_SERVICE if os.geteuid() == 0 else None
    config = _without_credentials(config, found)
    checks: list[Callable[[], object]] = [
        lambda: NodeTls(_without(config, "client", TLS_KEYS), reader=reader),
        lambda: NodeTls(_without(config, "peer", TLS_KEYS), reader=reader),
        lambda: with_password(config, reader=reader),
        lambda: read_users(config, reader=reader),
        lambda: with_maxmemory(config),
    ]
    for check in checks:
        try:
            check()
        except (TlsError, PasswordError, UsersError, MaxmemoryError) as error:
            found.problems.append(str(error))
    if not _check_data_directory(config, found):
        try:
            check_ports_are_free(listening_ports(config))
        except PortError as error:
            found.warnings.extend(str(error).split("\n"))
    missing = [name for name in _configured_files(config).values() if not os.path.exists(name)]
    if found.problems and not all(
        name == config.node.data_dir or os.path.isabs(name) for name in missing
    ):
        found.problems.append(f"relative paths are resolved in {Path.cwd()}")
    return found


def _without(config: Config, section: str, keys: Iterable[str]) -> Config:
    """Return the configuration without some keys of a section."""
    changed = msgspec.structs.replace(getattr(config, section), **dict.fromkeys(keys, ""))
    return msgspec.structs.replace(config, **{section: changed})


def _without_credentials(config: Config, found: Findings) -> Config:
    """Return the configuration without the files that exist only while the service runs."""
    for (section, key), name in _configured_files(config).items():
        if name.startswith(CREDENTIALS) and not os.path.exists(name):
            found.warnings.append(f"{section}.{key} = {name}: exists only while the service runs")
            config = _without(config, section, TLS_KEYS if key in TLS_KEYS else [key])
    return config


def _check_data_directory(config: Config, found: Findings) -> bool:
    """Check the data directory; return whether a node is running on it."""
    path = Path(os.path.realpath(config.node.data_dir))
    above = next(parent for parent in (path, *path.parents) if os.path.exists(parent))
    what = f"node.data_dir = {config.node.data_dir}"
    if not above.is_dir():
        found.problems.append(f"{what}: {above} is a file")
        return False
    is_running = False
    try:
        if above == path:
            is_running = _is_in_use(path)
            if not is_running:
                _check_owners(path, what, found)
        if not os.access(above, os.W_OK | os.X_OK):
            found.problems.append(f"{what}: no permission to write to {above}")
            return is_running
        identity = None
        if above == path:
            directory = DataDirectory(path, None, REAL_FILE_SYSTEM)
            identity = check_identity(directory, identity_from_config(config))
        if identity is None:
            found.warnings.extend(founding_warnings(config))
        if identity is None or identity.shards != config.node.shards:
            _check_free_space(config, above, what, found)
    except OtherIdentityError as error:
        found.problems.extend(describe_mismatch(config, error).split("\n"))
    except StorageError as error:
        if not is_running:  # a running node may be writing the file just now
            found.problems.append(str(error))
    return is_running


def _check_free_space(config: Config, place: Path, what: str, found: Findings) -> None:
    """Check that the disk has space for the new logs that the next start makes."""
    wanted = min(config.node.shards, config.cluster.groups + 1) * config.storage.segment_bytes
    free = REAL_FILE_SYSTEM.free_bytes(place)
    if free < wanted:
        found.warnings.append(
            f"{what}: the next start creates new logs, which need at least {wanted} bytes, and "
            f"{free} are free"
        )


def _is_in_use(path: Path) -> bool:
    """Whether a node runs on a data directory. Raises StorageError if its lock is unreadable."""
    try:
        return holder_of(REAL_FILE_SYSTEM, path) is not None
    except StorageError:
        # A wrong owner or mode of the directory is the better explanation.
        check_privacy(REAL_FILE_SYSTEM, path, os.geteuid())
        raise


def _check_owners(path: Path, what: str, found: Findings) -> None:
    """Raise StorageError if no user can run a node on `path`, because of owners or modes.

    Only the user of this process counts, unless that is root.
    """
    users = {os.geteuid()}
    if users == {0}:
        there = [name for name in (path, path / "lock") if name.exists()]
        users = {ANY_SERVICE, *(name.stat().st_uid for name in there)}
    faults: dict[int, StorageError] = {}
    # In a directory of another user, report the files of root and not that user.
    for user in sorted(users, reverse=True):
        try:
            check_privacy(REAL_FILE_SYSTEM, path, user)
        except StorageError as error:
            faults[user] = error
    if len(faults) == len(users):
        raise next(iter(faults.values()))
    if users - faults.keys() == {0} and not (path / "lock").exists():
        found.warnings.append(f"{what}: belongs to root, so only a node that root runs can use it")


def _configured_files(config: Config) -> dict[tuple[str, str], str]:
    """Return each configured path by its section and key."""
    return {
        (setting.section, setting.name): path
        for setting in SETTINGS.values()
        if setting.form is PATH and (path := setting.value(config))
    }
