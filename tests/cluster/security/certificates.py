"""Certificates for the nodes and clients of a cluster."""

from __future__ import annotations

import ssl
from pathlib import Path

from rafterd.offline_tools.certificates import (
    Authority,
    CertificateFiles,
    make_authority,
    open_authority,
)
from tests.cluster.kit import HOST

NODES = (1, 2, 3)


class Certificates:
    """The authority of the cluster, another one, and what both have issued."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory / "tls"
        self.ca = make_authority(self.directory, "test", 10).certificate
        self.authority = open_authority(self.directory)
        for node in NODES:
            self.issue_node(node)
        self.client = self.authority.issue_client("app", 10)
        other = directory / "other"
        make_authority(other, "other", 10)
        self.stranger: Authority = open_authority(other)

    def issue_node(self, node: int, days: int = 10) -> None:
        """Write a node's certificate, anew if there is one."""
        for path in self.files(node):
            path.unlink(missing_ok=True)
        self.authority.issue_node(f"node-{node}", [HOST], days)

    def files(self, node: int) -> CertificateFiles:
        return CertificateFiles(
            self.directory / f"node-{node}.crt", self.directory / f"node-{node}.key"
        )

    def lines(self, node: int) -> str:
        """Return the keys of both sections."""
        certificate, key = self.files(node)
        return f'tls_certificate = "{certificate}"\ntls_key = "{key}"'

    def expired(self, name: str) -> CertificateFiles:
        """Issue a certificate that is valid up to now."""
        directory = self.directory / "expired"
        directory.mkdir(exist_ok=True)
        return self.authority._replace(directory=directory).issue_node(name, [], 0)

    def context(
        self, files: CertificateFiles | None = None, highest: ssl.TLSVersion | None = None
    ) -> ssl.SSLContext:
        """Return the context of an end that dials, with these files or none."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.ca)
        context.check_hostname = False
        if files is not None:
            context.load_cert_chain(*files)
        if highest is not None:
            context.maximum_version = highest
        return context
