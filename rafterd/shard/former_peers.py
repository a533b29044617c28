"""Keeps a node that has lost its data from bootstrapping again while its former peers connect.

Several initial members wait in `rafterd.shard.founding`, and found no cluster after such a call.
`rafterd.supervisor.bootstrap` stops the sole initial member of a cluster, its *founder*.
Without TLS anybody can send a hello. So a founder whose users all need passwords accepts only a
call that proves one of them. Peers that share no password with it cannot stop it, but then their
clients cannot log in to it either.

Such a call is a hello on the probe lane, which every version refuses. In place of a client host it
has HMACs of the founder's id, keyed with password hashes.
"""

from __future__ import annotations

import asyncio
import contextlib
import hmac
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from rafter_kv.server.front_end.acl.user import DEFAULT_USER
from rafter_transport.dial import FAILURES, dial
from rafter_transport.handshake import Hello, Lane
from rafter_transport.limits import Limits
from rafter_transport.registry import Registry, UnknownNodeError
from rafterd.cluster_map.messages import Publication
from rafterd.config.schema import Config
from rafterd.counters import Counter
from rafterd.multiraft.shared import SharedState

PROOFS_MAX: Final = 15
"""This many fit in one hello."""
_HASH: Final = re.compile(rb" #([0-9a-f]{64})")


def _hashes(lines: Iterable[bytes]) -> list[bytes]:
    return _HASH.findall(b"\n".join(lines))


def _proofs(keys: Iterable[bytes], founder: int) -> list[str]:
    message = b"former peer of node %d" % founder
    return [hmac.digest(key, message, "sha256")[:8].hex() for key in keys]


class FormerPeers:
    """Sends and verifies the calls, on shard 0. `users` returns the lines of ACL LIST."""

    def __init__(
        self,
        config: Config,
        shared: SharedState,
        publication: Callable[[], Publication],
        users: Callable[[], Mapping[bytes, bytes]],
    ) -> None:
        self._config = config
        self._shared = shared
        self._publication = publication
        self._users = users
        self._judged: Mapping[bytes, bytes] | None = None
        self._accepted: set[str] | None = None
        self._position = 0
        self._call: asyncio.Task[None] | None = None

    def refused(self, hello: Hello) -> None:
        """Report a refused caller that is a former peer, to `Probation` or to `Founding`."""
        config, known = self._config, self._publication()
        if config.cluster.token or known.layout.last_node:
            return
        earlier = config.with_earlier_groups() if config.cluster.is_automatic else config
        is_of_cluster = hello.cluster_id in (config.cluster_id, earlier.cluster_id)
        # Nodes that join get higher IDs than the initial members.
        if not is_of_cluster or hello.node_id <= config.founders[-1]:
            return
        # Among several initial members a call only delays a new cluster, so it needs no proof.
        if self._is_proven(hello) if config.founds_alone else not known.version:
            self._shared.set_counter(0, Counter.FORMER_PEER, hello.node_id)

    def _is_proven(self, hello: Hello) -> bool:
        users, config = self._users(), self._config
        if users is not self._judged and not config.peer.has_tls:
            self._judged = users
            is_open = any(b" on nopass " in line for line in users.values())
            keys = _hashes(users.values())
            self._accepted = None if is_open else {*_proofs(keys, config.node.id)}
        if self._accepted is None:
            return hello.lane == Lane.EXCHANGE
        return not self._accepted.isdisjoint(hello.client_host.split("."))

    def next_proofs(self) -> str:
        """Return the proofs for one call: the default user's, and the others in rotation."""
        users, founder = self._users(), self._config.founders[0]
        default = _hashes([users[DEFAULT_USER]])[: PROOFS_MAX // 2]
        keys = _hashes(users.values())
        first = self._position if self._position < len(keys) else 0
        self._position = first + PROOFS_MAX - len(default)
        return ".".join(_proofs(default + keys[first : self._position], founder))

    def call_founder(
        self, present: Mapping[int, Hello], registry: Registry, loop: asyncio.AbstractEventLoop
    ) -> None:
        """Call the sole initial member if it is not connected. Called once a second."""
        config = self._config
        founder, *others = config.founders
        if others or config.peer.has_tls or founder in present or founder not in registry.nodes():
            return

        async def call(hello: Hello) -> None:
            with contextlib.suppress(*FAILURES, UnknownNodeError):
                dialled = await dial(
                    founder, 0, Lane.PROBE, hello=hello, registry=registry, limits=Limits(),
                    tls=None, on_lost=lambda _: None, loop=loop,
                )  # fmt: skip
                dialled.link.abort()

        if (self._call is None or self._call.done()) and (proofs := self.next_proofs()):
            hello = present[config.node.id]._replace(client_host=proofs)
            self._call = loop.create_task(call(hello))

    async def close(self) -> None:
        """End a call in progress."""
        if self._call is not None:
            self._call.cancel()
            await asyncio.wait((self._call,))
