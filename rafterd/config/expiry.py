"""When the TLS certificates of a node expire."""

from __future__ import annotations

from typing import Final

from rafter_transport.certificate_expiry import expiry_of
from rafterd.config.schema import Config

TLS_FILES: Final = (
    "client.tls_certificate",
    "client.tls_ca",
    "peer.tls_certificate",
    "peer.tls_ca",
)


def expiry_times(config: Config) -> dict[str, int]:
    """Return the Unix time of expiry for each of `TLS_FILES`; 0 if it is unset or unreadable."""
    client, peer = (
        expiry_of(each.tls_certificate, each.tls_ca) for each in (config.client, config.peer)
    )
    return dict(zip(TLS_FILES, client + peer, strict=True))
