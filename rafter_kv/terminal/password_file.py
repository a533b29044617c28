"""The password in a file, as the server and rafter-cli read it."""

from __future__ import annotations

from typing import Final

from rafter_kv.password import PASSWORD_BYTES_MAX
from rafter_transport.text_files import wide_encoding, without_byte_order_mark

PASSWORD_FILE_BYTES_MAX: Final = 2 * PASSWORD_BYTES_MAX + 8
"""Enough bytes to detect a file that is too long or has another encoding."""


def password_in(data: bytes) -> bytes:
    """Return the password in a file: its one line, without a byte-order mark or empty lines.

    Raises ValueError, whose message never contains the password.
    """
    wide = wide_encoding(data)
    if wide is not None:
        raise ValueError(f"is saved as {wide}: save it as UTF-8")
    line = without_byte_order_mark(data).rstrip(b"\r\n")
    if not 0 < len(line) <= PASSWORD_BYTES_MAX or b"\n" in line:
        raise ValueError(f"must hold one line of 1 to {PASSWORD_BYTES_MAX} bytes")
    return line
