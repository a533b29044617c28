"""The versions that the server reports. Clients choose features by `REDIS_VERSION`."""

from importlib import metadata
from typing import Final

REDIS_VERSION: Final = "7.4.0"
"""The Redis whose commands, replies and error texts are spoken here."""

FEATURE_LEVEL: Final = 3
"""The highest feature level of a cluster that this code knows.

The cluster's map has the level that is in force: it is raised when all nodes know the next one. A
command that older nodes cannot apply declares its level (`rafter_kv.command_spec.CommandSpec`), and
is refused below it. docs/guides/upgrading.md lists the levels. Levels 0 to 2 are released: their
log entries, snapshots and messages must not change.
"""

PACKED_LEVEL: Final = 3
"""The feature level from which snapshots and slot migrations contain packed data."""


def _rafter_version() -> str:
    try:
        return metadata.version("rafter")
    except metadata.PackageNotFoundError:  # run from a source tree that is not installed
        return "unknown"


RAFTER_VERSION: Final = _rafter_version()
