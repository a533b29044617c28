"""Why OpenSSL finds nothing in a file that should hold certificates or keys."""

from __future__ import annotations

import contextlib
import re
import ssl
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from rafter_transport.text_files import wide_encoding
from rafter_transport.tls import TlsError, TlsFiles

_BYTES_MAX: Final = 1 << 20
_BEGIN: Final = b"-----BEGIN "
_DER: Final = b"\x30\x82"
_SHIFTED: Final = re.compile(rb"^(?!-----BEGIN )[^\n]+-----BEGIN ", re.MULTILINE)


@contextlib.contextmanager
def explain_bad_pem(files: TlsFiles) -> Iterator[None]:
    """Add the fault in a PEM file, such as its encoding, to an error of OpenSSL."""
    try:
        yield
    except TlsError as error:
        paths = filter(None, (files.certificate, files.key, files.ca))
        if isinstance(error.__cause__, ssl.SSLError) and (fault := pem_fault(paths)):
            raise TlsError(f"{error}; {fault}") from error
        raise


def pem_fault(paths: Iterable[str | Path]) -> str | None:
    """Name the first file that is not valid PEM, with advice; None if all look valid.

    Unreadable files are skipped, since their reader has reported them.
    """
    for path in paths:
        try:
            with open(path, "rb") as file:
                fault = _fault(file.read(_BYTES_MAX))
        except (OSError, ValueError):
            continue
        if fault is not None:
            return f"{path} {fault}"
    return None


def _fault(data: bytes) -> str | None:
    wide = wide_encoding(data)
    if data.startswith(_DER):
        return "is binary (DER or PKCS #12): convert it to PEM with openssl"
    if wide is not None:
        return f"is saved as {wide}: save it as UTF-8"
    if _BEGIN not in data:
        return "has no line that begins with -----BEGIN"
    if b"\n" not in data and b"\r" in data:
        return "has lines that end in CR alone: save it with Unix line endings (LF)"
    if _SHIFTED.search(data):
        return "has text before -----BEGIN, which must start its line"
    return None
