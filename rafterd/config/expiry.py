"""When the TLS certificates of a node expire."""

from __future__ import annotations

import warnings
from pathlib import Path
from typing import TYPE_CHECKING, Final

from rafterd.config.schema import Config

if TYPE_CHECKING:
    from cryptography.x509 import Certificate

TLS_FILES: Final = (
    "client.tls_certificate",
    "client.tls_ca",
    "peer.tls_certificate",
    "peer.tls_ca",
)


def expiry_times(config: Config) -> dict[str, int]:
    """Return the Unix time of expiry for each of `TLS_FILES`; 0 if it is unset or unreadable.

    A chain expires with the first certificate on its path to an authority. Of several authorities
    in a file, the issuer of the chain counts, or else the one that lasts longest.
    """
    times = []
    for section in (config.client, config.peer):
        authorities = _read(section.tls_ca)
        chain = _path(_read(section.tls_certificate), authorities)
        names = [each.issuer for each in chain]
        issuers = [each for each in authorities if each.subject in names]
        times.append(min(map(_expiry, chain), default=0))
        times.append(max(map(_expiry, issuers or authorities), default=0))
    return dict(zip(TLS_FILES, times, strict=True))


def _path(chain: list[Certificate], authorities: list[Certificate]) -> list[Certificate]:
    """Return the certificates of a chain that are needed to verify its first."""
    path, known = chain[:1], [each.subject for each in (*chain[:1], *authorities)]
    while path and (name := path[-1].issuer) not in known:
        known.append(name)
        if issuers := [each for each in chain if each.subject == name]:
            path.append(max(issuers, key=_expiry))
    return path


def _expiry(certificate: Certificate) -> int:
    return max(1, int(certificate.not_valid_after_utc.timestamp()))


def _read(path: str) -> list[Certificate]:
    if not path:
        return []
    from cryptography import x509  # A node without TLS does not pay for the import.

    # It is stricter than OpenSSL, which decides whether a file can be used.
    with warnings.catch_warnings(action="ignore"):
        try:
            found = x509.load_pem_x509_certificates(Path(path).read_bytes())
            for each in found:
                _ = each.subject, each.issuer  # which are parsed at their first use
        except (OSError, ValueError, x509.InvalidVersion):
            return []
    return found
