"""The versions that the server reports. Clients choose features by `REDIS_VERSION`."""

from importlib import metadata
from typing import Final

REDIS_VERSION: Final = "7.4.0"
"""The Redis whose commands, replies and error texts are spoken here."""

FEATURE_LEVEL: Final = 2
"""The highest feature level of a cluster that this code knows.

The cluster's map has the level that is in force: it is raised when all nodes know the next one. A
command that older nodes cannot apply declares its level (`rafter_kv.command_spec.CommandSpec`), and
is refused below it. Level 0: strings. Level 1: all other types, and the databases 1 to 15. Level 2:
the effects of scripts. What comes after the release of a level needs the next one.
"""


def _rafter_version() -> str:
    try:
        return metadata.version("rafter")
    except metadata.PackageNotFoundError:  # run from a source tree that is not installed
        return "unknown"


RAFTER_VERSION: Final = _rafter_version()
