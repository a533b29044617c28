"""Hide secrets in the command line that other users of the machine can see."""

from __future__ import annotations

from pathlib import Path
from typing import Final

_ARGUMENTS_START: Final = 48 - 3
_ARGUMENTS_END: Final = 49 - 3
"""Field indexes in /proc/self/stat (see proc(5)), counted from the field after the name."""


def hide_argument(secret: bytes) -> None:
    """Overwrite a secret in the command line that `ps` shows, where the system allows it.

    It is visible until then, so a file or an environment variable is the better way.
    """
    # Imported here: few runs need it, and it is slow.
    import ctypes

    try:
        fields = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
        start, end = int(fields[_ARGUMENTS_START]), int(fields[_ARGUMENTS_END])
    except (OSError, ValueError, IndexError):
        return
    if secret and 0 < start < end:
        arguments = ctypes.string_at(start, end - start)
        hidden = arguments.replace(secret, b"*" * len(secret))
        ctypes.memmove(start, hidden, len(hidden))
