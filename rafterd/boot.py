"""The arguments of a shard process, and its exit codes."""

from __future__ import annotations

import socket
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from rafter_storage.identity import Identity
    from rafter_transport.ring_pair import ShardEnd
    from rafterd.config.schema import Config
    from rafterd.config.tls import NodeTls
    from rafterd.mailboxes import Mailboxes
    from rafterd.multiraft.shared import SharedState

EXIT_OK = 0
EXIT_FAILURE = 1
EXIT_NEEDS_OPERATOR = 2
"""Of a node, as for a wrong configuration: systemd does not restart it."""
EXIT_NEWER_DATA = 65
"""EX_DATAERR: the shard has met data of a newer version, so the supervisor stops the node."""
EXIT_CONFIG = 78
"""EX_CONFIG: a restart of the shard would fail as well, so the supervisor stops the node."""


@dataclass(frozen=True, slots=True)
class ShardBoot:
    """The arguments of one shard process. The supervisor makes them before the fork.

    The supervisor calls `rafterd.shard.main.run_shard(boot) -> int` in the child process, which
    exits with the result. At the call:

    - SIGTERM and SIGCHLD have their default action. SIGINT and SIGHUP are ignored, as the
      supervisor handles them for the node.
    - Logging is set up with the number of the shard.
    - All other descriptors of the supervisor are closed.
    - The shard owns the sockets in this record, which are non-blocking.
    - `config.node.shards` is the number of shards, never 0.

    The shard has to:

    - store its process id in the word PID, and increment HEARTBEAT ten times a second;
    - send the message `serving` on `control` once its listeners accept;
    - drain on SIGTERM;
    - exit at once at end of file on `control`.

    rafterd/shard/control.py has the messages.
    """

    config: Config
    identity: Identity
    shard: int
    shared: SharedState
    control: socket.socket
    """The socket to the supervisor, of type SOCK_SEQPACKET."""
    links: dict[int, ShardEnd]
    """The links to the other running shards. Links to restarted shards come on `control`."""
    tls: NodeTls
    mailboxes: Mailboxes | None = None
    """Shared by all shards. Without them, connections stay at the shard that accepted them."""
    is_restart: bool = False
    """Whether the shard or its node has run before on this data directory."""
