"""The users and run-time settings in a node's files, as last read. All its processes share them."""

import logging
from collections.abc import Callable, Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from rafter_core.log_event import LogEvent
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.commands.user_rules import described, edited_line, with_passwords
from rafter_kv.server.front_end.acl.user import DEFAULT_USER, digest_of
from rafterd.config.parameters import PARSERS, parameter_values
from rafterd.config.schema import Config
from rafterd.config.secret_file import (
    FILE_BYTES_MAX,
    SecretFileError,
    UsersError,
    read_users,
    write_secret_file,
)
from rafterd.multiraft.shared import SharedState

logger = logging.getLogger(f"rafter.{__name__}")

NO_FILE: Final = (
    "This Redis instance is not configured to use an ACL file. client.acl_file of the "
    "configuration names one"
)
_OPEN_DEFAULT: Final = b"user default on nopass ~* &* +@all"

Lines = dict[bytes, bytes]
"""The line of ACL LIST for each user. It has hashes, never passwords."""


class NodeFiles(msgspec.Struct, frozen=True):
    """`password` is the hash of `requirepass`, if any. `acl` is None without an ACL file."""

    password: bytes = b""
    acl: Lines | None = None
    values: dict[str, str] = {}
    first: Lines = {}
    """The users that the ACL file had when the node started. Later changes count as edits."""
    loads: int = 0
    """Counts ACL LOAD on this node; see `Document.loads`."""
    reset: bytes = b""
    """The hash of the password from `rafterd reset-default-user`, until that is committed."""

    def with_default(self, users: Mapping[bytes, bytes]) -> Lines:
        """Return these users and the default user, who also accepts `requirepass`."""
        line = users.get(DEFAULT_USER) or (self.acl or {}).get(DEFAULT_USER, _OPEN_DEFAULT)
        if self.password:
            line = edited_line(DEFAULT_USER, line, [b"#" + self.password], COMMANDS)
        return {**users, DEFAULT_USER: line}

    @property
    def reset_default(self) -> bytes:
        """The default user after a reset: it may do everything, and also accepts `requirepass`."""
        return with_passwords(_OPEN_DEFAULT, [b"#" + x for x in (self.password, self.reset) if x])

    @property
    def users(self) -> Lines:
        """All users that the files define."""
        return self.with_default(self.acl or {})


def is_open(users: Mapping[bytes, bytes]) -> bool:
    """Return whether clients need no password."""
    return users[DEFAULT_USER].startswith(b"user default on nopass ")


def read_acl(config: Config) -> Lines | None:
    """Read the ACL file, if there is one. Raises UsersError."""
    if not config.client.acl_file:
        return None
    return {name: described(user) for name, user in read_users(config).items()}


def write_acl(config: Config, lines: Lines) -> None:
    """Replace the ACL file. Raises UsersError."""
    path = config.client.acl_file
    if not path:
        raise UsersError(NO_FILE)
    content = b"".join(line + b"\n" for line in lines.values())
    if len(content) > FILE_BYTES_MAX:
        raise UsersError("The list of users would be longer than its file may be")
    try:
        write_secret_file(path, f"client.acl_file {path}", content)
    except SecretFileError as error:
        raise UsersError(str(error)) from error


def read_files(config: Config) -> NodeFiles:
    """Read the ACL file. `config` has its password and `maxmemory` resolved. Raises UsersError."""
    password = config.client.requirepass.encode("utf-8", "surrogateescape")
    values = {name: text for name, text in parameter_values(config).items() if name in PARSERS}
    acl = read_acl(config)
    return NodeFiles(password and digest_of(password), acl, values, acl or {})


def shared_files(shared: SharedState) -> NodeFiles:
    """Return what was last stored for the node."""
    return _unpack(shared.file_text.read())


def change_files(shared: SharedState, edit: Callable[[NodeFiles], NodeFiles]) -> None:
    """Store new content for all shards. Content that would remove the password keeps the old."""

    def change(packed: bytes | None) -> bytes:
        before = _unpack(packed)
        after = edit(before)
        if is_open(after.users) and not is_open(before.users):
            logger.warning(LogEvent("password kept", advice='use CONFIG SET requirepass ""'))
            acl = after.acl
            if before.acl and DEFAULT_USER in before.acl:
                acl = {**(acl or {}), DEFAULT_USER: before.acl[DEFAULT_USER]}
            after = replace(after, password=before.password, acl=acl)
        shared.count_file_change()  # Readers wait for the lock, and so find the new content.
        return msgspec.msgpack.encode(after)

    shared.file_text.change(change)


def _unpack(packed: bytes | None) -> NodeFiles:
    return msgspec.msgpack.decode(packed, type=NodeFiles) if packed else NodeFiles()
