"""Lets root change a data directory as its owner."""

import os
from pathlib import Path

from rafter_storage.data_directory import IDENTITY_NAME


def path_as_owner(path: Path) -> Path:
    """Return the path of the data directory; if root runs this, go on as the owner of the data.

    New files must belong to the user of the service, which has no name to log in with. That user
    may have no way to the directory but through the service: so it is entered here.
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
