"""The TLS contexts of one node, for other nodes and for clients, from its configuration.

The supervisor reads the files before it forks, so that a bad file ends the start with a message.
The shards inherit the contexts. After SIGHUP the supervisor reads the files again, then each shard
does.
"""

from __future__ import annotations

import ssl
from typing import NamedTuple

from rafter_transport.tls import TlsContexts, server_context
from rafter_transport.tls_session import TlsSession
from rafterd.config.schema import Config
from rafterd.multiraft.host.component_configs import peer_tls

CLIENT_TLS_VERSION_MIN = ssl.TLSVersion.TLSv1_2
"""The lowest version for clients without certificates, as in Redis. Peers need TLS 1.3."""


class TlsUpdate(NamedTuple):
    """The contexts that `NodeTls.read` has made from the files, for `NodeTls.use`."""

    peer: TlsContexts | None
    client: ssl.SSLContext | None


class NodeTls:
    """The TLS contexts of a node. `read` may run in any thread."""

    def __init__(self, config: Config, *, reader: int | None = None) -> None:
        """Read the files that the configuration names. Raises TlsError.

        `reader` is the uid of the user that needs the keys; None: the user of this process.
        """
        self._peer_files = config.peer.tls_files("peer", reader)
        self._client_files = config.client.tls_files("client", reader)
        self.peer = peer_tls(config, reader)
        self._client_context = self._read_client()

    @property
    def is_used(self) -> bool:
        """Whether the configuration names files for TLS."""
        return self._peer_files is not None or self._client_files is not None

    def read(self) -> TlsUpdate:
        """Read the files again, without effect until `use` is called. Raises TlsError."""
        peer = None if self.peer is None else self.peer.read()
        return TlsUpdate(peer, self._read_client())

    def use(self, update: TlsUpdate) -> None:
        """Use the new contexts for new connections. For open ones, see `PeerTls.use`."""
        if self.peer is not None and update.peer is not None:
            self.peer.use(update.peer)
        self._client_context = update.client

    def client_session(self) -> TlsSession | None:
        """Return a TLS session for a connection from a client; None: clients do not use TLS."""
        context = self._client_context
        return None if context is None else TlsSession(context, is_server=True)

    def _read_client(self) -> ssl.SSLContext | None:
        files = self._client_files
        if files is None:
            return None
        # With TLS 1.2 a client could resume a session after its certificate has become invalid.
        version = CLIENT_TLS_VERSION_MIN if files.ca is None else ssl.TLSVersion.TLSv1_3
        return server_context(files, version=version)
