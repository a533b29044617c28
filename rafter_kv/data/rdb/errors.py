"""The errors of the RDB readers."""

from __future__ import annotations


class RdbError(ValueError):
    """The data is corrupt or of an unsupported kind."""


class RdbFileError(RdbError):
    """An RdbError in a file: `offset` bytes from its start, within the value of `key` if any."""

    def __init__(self, reason: str, offset: int, key: bytes | None) -> None:
        super().__init__(reason)
        self.reason = reason
        self.offset = offset
        self.key = key


class FooterError(RdbError):
    """A payload is of an unknown version, or was altered."""
