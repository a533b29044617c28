"""Lets root change a data directory as its owner."""

import os
from pathlib import Path

from rafter_storage.data_directory import IDENTITY_NAME


def path_as_owner(path: Path) -> Path:
    """Return the data directory's path. If run as root, continue as the owner of the data.

    New files must belong to the service's user, which may have no login name and no access to the
    parent directories. So the directory is entered first.
    """
    identity = path / IDENTITY_NAME
    if os.geteuid() or not identity.exists():
        return path
    owner = identity.stat()
    if not owner.st_uid:
        return path
    os.chdir(path.parent)
    os.setegid(owner.st_gid)
    os.seteuid(owner.st_uid)
    return Path(path.name)
