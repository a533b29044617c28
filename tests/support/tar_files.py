"""Unpacks the repository's own samples."""

import tarfile
from pathlib import Path


def extract(archive: tarfile.TarFile, directory: Path) -> None:
    """Extract all files as the current user's. Debian 12's Python has no extraction filters."""
    for member in archive:
        path = directory / member.name
        if (content := archive.extractfile(member)) is None:
            path.mkdir(parents=True, exist_ok=True)
        else:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content.read())
            path.chmod(member.mode & 0o755 | 0o600)
