"""The join token of a new node: its ID, and the cluster's bootstrap parameters.

`rafter-cli node add` prints it. It is not a secret: access to the peer ports and their certificates
decide who may join.
"""

from __future__ import annotations

import base64
import binascii
from functools import lru_cache
from typing import Annotated

import msgspec
from msgspec import Meta
from xxhash import xxh32_digest

NEW_CLUSTER_FILE = "new-cluster"
"""Marks the data directory of a sole initial member, until its cluster is established."""
FOUNDING_POD_FILE = "founding-pod"
"""Marks the data directory of a pod of a new cluster, until that has all its pods."""
TOKEN_FORMAT = 1
_CHECKSUM_BYTES = 4


class JoinToken(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The contents of a token. Other nodes dial the new one at `address`, as host:port.

    The token of a gateway has no address. The other fields describe the cluster at bootstrap;
    `founders` are its initial members.
    """

    node: Annotated[int, Meta(ge=1, le=65535)]
    address: str
    cluster_id: int
    name: str
    groups: int
    replication: int
    founders: tuple[int, ...]

    def settings(self) -> dict[str, object]:
        """Return the settings that the token determines."""
        return {
            "node.id": self.node,
            "cluster.name": self.name,
            "cluster.groups": self.groups,
            "cluster.replication": self.replication,
        }

    def text(self) -> str:
        """Return the token as it stands in a configuration."""
        packed = msgspec.msgpack.encode((TOKEN_FORMAT, self))
        return base64.urlsafe_b64encode(packed + xxh32_digest(packed)).decode().rstrip("=")


_decoder = msgspec.msgpack.Decoder(tuple[int, JoinToken])


@lru_cache(maxsize=8)
def read_token(text: str) -> JoinToken:
    """Read the text of a token. Raises ValueError."""
    try:
        data = base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))
    except (binascii.Error, ValueError) as error:
        raise ValueError("it has invalid or missing characters") from error
    packed, checksum = data[:-_CHECKSUM_BYTES], data[-_CHECKSUM_BYTES:]
    if xxh32_digest(packed) != checksum:
        raise ValueError("a part of it is missing or mistyped")
    try:
        version, token = _decoder.decode(packed)
    except msgspec.MsgspecError as error:
        raise ValueError(f"it is from a later version of rafter: {error}") from error
    if version != TOKEN_FORMAT:
        raise ValueError("it is from a later version of rafter")
    return token
