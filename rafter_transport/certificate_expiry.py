"""When TLS certificates expire.

`ssl` tells that only for authorities and for the peer of a connection. `cryptography` could, but it
is larger than all of the library's dependencies together, so three fields are read here instead.
"""

import base64
import re
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Final, NamedTuple

_PEM: Final = re.compile(rb"-----BEGIN (?:X509 |TRUSTED )?CERTIFICATE-----([^-]*)-----END")
_VERSION_TAG: Final = 0xA0
_UTC_TIME_TAG: Final = 0x17


class _Certificate(NamedTuple):
    expiry: int
    subject: list[bytes]
    issuer: list[bytes]


def expiry_of(certificate: str | Path, ca: str | Path) -> tuple[int, int]:
    """Return the Unix times at which two PEM files expire; 0 if one is unset or unreadable.

    A chain expires with the first certificate on its path to an authority. Of several authorities
    in a file, the issuer of the chain counts, or else the one that lasts longest.
    """
    authorities = _read(ca)
    chain = _path(_read(certificate), authorities)
    names = [each.issuer for each in chain]
    issuers = [each for each in authorities if each.subject in names]
    return (
        min((each.expiry for each in chain), default=0),
        max((each.expiry for each in issuers or authorities), default=0),
    )


def _path(chain: list[_Certificate], authorities: list[_Certificate]) -> list[_Certificate]:
    """Return the certificates of a chain that are needed to verify its first."""
    path, known = chain[:1], [each.subject for each in (*chain[:1], *authorities)]
    while path and (name := path[-1].issuer) not in known:
        known.append(name)
        if issuers := [each for each in chain if each.subject == name]:
            path.append(max(issuers))
    return path


def certificates_in(path: str | Path) -> list[bytes]:
    """Return the certificates of a PEM file as DER; none if it is unset or unreadable."""
    try:
        return [*map(base64.b64decode, _PEM.findall(Path(path).read_bytes()))] if path else []
    except (OSError, ValueError):
        return []  # OpenSSL decides whether a file can be used


def _read(path: str | Path) -> list[_Certificate]:
    try:
        return [*map(_parse, certificates_in(path))]
    except ValueError:
        return []


def _parse(encoded: bytes) -> _Certificate:
    """Decode a certificate (RFC 5280, 4.1). Raises ValueError."""
    (_, certificate), *_ = _elements(encoded)
    (_, signed), *_ = _elements(certificate)
    fields = [content for tag, content in _elements(signed) if tag != _VERSION_TAG]
    _, _, issuer, validity, subject, *_ = fields
    _, (tag, end) = _elements(validity)
    if tag == _UTC_TIME_TAG:
        end = (b"20" if end < b"50" else b"19") + end
    expiry = int(datetime.strptime(end.decode(), "%Y%m%d%H%M%S%z").timestamp())
    return _Certificate(max(1, expiry), _name(subject), _name(issuer))


def _name(encoded: bytes) -> list[bytes]:
    """Return the types and values of a name's attributes, whatever kind of string they use."""
    attributes = (each for _, part in _elements(encoded) for _, each in _elements(part))
    return [content for each in attributes for _, content in _elements(each)]


def _elements(encoded: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and content of consecutive DER elements. Raises ValueError."""
    end = 0
    while end < len(encoded):
        tag, length = encoded[end : end + 2]
        start = end + 2
        if length & 0x80:
            start += length & 0x7F
            length = int.from_bytes(encoded[end + 2 : start], "big")
        end = start + length
        if end > len(encoded):
            raise ValueError("the certificate is truncated")
        yield tag, encoded[start:end]
