"""The file `catalog` of a library node: the identities of its groups and its peers' disks."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Final

import msgspec
from msgspec.structs import replace
from xxhash import xxh3_64_hexdigest

from rafter_core import Membership
from rafter_storage.data_directory import DataDirectory
from rafter_storage.errors import DataDirectoryError
from rafter_storage.file_system import read_exactly, replace_file
from rafterd.library.placement import replica_id

CATALOG_NAME: Final = "catalog"
FORMAT: Final = 1
DISPUTED: Final = 0
"""Stands for the incarnation of a node whose peers have met different ones."""


class GroupIdentity(msgspec.Struct, frozen=True, omit_defaults=True):
    """Tells groups with the same number apart. Only replicas with equal identities talk."""

    members: tuple[int, ...] = ()
    """The initial members. Empty for a group of an older version until it is opened."""
    founder: int = 0
    """The only first replica, or 0 if all initial members have bootstrapped the group."""
    token: int = 0
    """Drawn by each explicit creation, import and recovery."""
    epoch: int = 0
    """Rises with each recovery, and when a deleted number is used again."""

    @property
    def first_membership(self) -> Membership:
        """The Raft configuration before the first log entry."""
        return Membership((self.founder,) if self.founder else self.members)


class GroupRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """One group on one node."""

    identity: GroupIdentity
    replica: int
    """The local replica's ID in Raft."""
    created_ms: int = 0
    retired: tuple[int, ...] = ()
    """Nodes that have lost their first replica, whose ID in Raft was the node ID."""
    is_started: bool = False
    """Whether the replica has seen a leader."""
    is_new: bool = False
    """Whether the state machine has to be empty when it is next opened."""
    is_discarding: bool = False
    """Whether the files of an earlier replica may still exist."""
    is_deleted: bool = False

    def with_retired(self, *nodes: int) -> GroupRecord:
        """Return the record with further retired nodes."""
        return replace(self, retired=tuple(sorted({*self.retired, *nodes})))


class Trust(msgspec.Struct, frozen=True):
    """The incarnation that may vote under a node ID. A replacement raises `version`."""

    incarnation: int
    version: int = 0


class Catalog(msgspec.Struct):
    """The contents of the file."""

    format: int = FORMAT
    nodes: dict[int, Trust] = {}
    groups: dict[int, GroupRecord] = {}

    @classmethod
    def load(cls, directory: DataDirectory) -> Catalog:
        """Read the catalog, which is empty without a file. Raises DataDirectoryError."""
        files, path = directory.files, directory.path / CATALOG_NAME
        try:
            if files.status(path) is None:
                return cls()
            descriptor = files.open(path, os.O_RDONLY)
            try:
                data = bytes(read_exactly(files, descriptor, files.size(descriptor), 0))
            finally:
                files.close(descriptor)
            checksum, _, body = data.partition(b"\n")
            if checksum != xxh3_64_hexdigest(body).encode():
                raise ValueError("its checksum does not match; replace the node")
            catalog = msgspec.json.decode(body, type=cls)
            if catalog.format != FORMAT:
                raise ValueError(f"it has format {catalog.format}; use the version that wrote it")
        except (OSError, ValueError, msgspec.DecodeError) as error:
            raise DataDirectoryError(f"cannot read {path}: {error}") from error
        return catalog

    def store(self, directory: DataDirectory) -> None:
        """Replace the file, durable on return. Raises DataDirectoryError."""
        path, body = directory.path / CATALOG_NAME, msgspec.json.encode(self) + b"\n"
        data = b"%s\n%s" % (xxh3_64_hexdigest(body).encode(), body)
        try:
            replace_file(directory.files, path, path.with_suffix(".tmp"), data)
        except OSError as error:
            raise DataDirectoryError(f"cannot write {path}: {error}") from error

    def copy(self) -> Catalog:
        """Return a catalog that later changes do not affect."""
        return Catalog(self.format, {**self.nodes}, {**self.groups})

    def merge_trust(self, node: int, trust: Trust) -> bool:
        """Take in an opinion of a node's disk; return whether anything has changed."""
        known = self.nodes.get(node)
        if known is not None:
            if trust.version == known.version and trust != known:
                trust = Trust(DISPUTED, known.version)
            if trust.version < known.version or trust == known:
                return False
            if trust.incarnation != known.incarnation:
                self.groups = {
                    group: record.with_retired(node) for group, record in self.groups.items()
                }
        self.nodes[node] = trust
        return True


def new_replica_id(node: int, random_bits: Callable[[int], int]) -> int:
    """Return an ID in Raft that has never voted: a random one, as a wiped node knows no others."""
    return replica_id(node, random_bits(40) or 1)


def founded_record(
    node: int,
    members: tuple[int, ...],
    deleted: GroupRecord | None,
    created_ms: int,
    random_bits: Callable[[int], int],
) -> GroupRecord:
    """Return the record of a group that begins on this node alone, perhaps after a deleted one."""
    founder = new_replica_id(node, random_bits)
    epoch = 0 if deleted is None else deleted.identity.epoch + 1
    identity = GroupIdentity(members, founder, random_bits(63) or 1, epoch)
    return GroupRecord(identity, founder, created_ms, is_new=True)
