"""The cluster status that shard 0 gathers on request, for the supervisor's status page."""

import mmap
import struct
import zlib

STATUS_BYTES_MAX = 16 << 20
_HEAD = struct.Struct("<II")
_BODY_AT = 1 + _HEAD.size


class SharedStatus:
    """A request flag and the latest answer. Create it before the fork.

    A checksum replaces a lock, so that a hung shard cannot block its supervisor.
    """

    def __init__(self) -> None:
        self._map = mmap.mmap(-1, _BODY_AT + STATUS_BYTES_MAX)

    def request(self) -> None:
        """Ask for a new status."""
        self._map[0] = 1

    def take_request(self) -> bool:
        """Return whether a status was requested since the last call."""
        if not self._map[0]:
            return False
        self._map[0] = 0
        return True

    def write(self, status: bytes) -> None:
        """Replace the status, unless the new one exceeds STATUS_BYTES_MAX."""
        if len(status) <= STATUS_BYTES_MAX:
            self._map[_BODY_AT : _BODY_AT + len(status)] = status
            _HEAD.pack_into(self._map, 1, len(status), zlib.crc32(status))

    def read(self) -> bytes:
        """Return the status; empty if there is none or it is being written."""
        length, checksum = _HEAD.unpack_from(self._map, 1)
        status = self._map[_BODY_AT : _BODY_AT + length]
        return status if zlib.crc32(status) == checksum else b""
