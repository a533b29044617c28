"""The password files and the ACL file, which only the user of the server may read."""

from __future__ import annotations

import codecs
import os
import secrets
import stat
from collections.abc import Mapping
from typing import Final

import msgspec

from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.commands.user_rules import RulesError, parse_users
from rafter_kv.server.front_end.acl.user import DEFAULT_USER, User
from rafter_kv.terminal.inputs import PASSWORD_FILE_BYTES_MAX, password_in
from rafter_kv.terminal.whole_file import written_whole
from rafter_transport.tls import is_exposed
from rafterd.config.schema import PASSWORD_KEYS, Config

FILE_BYTES_MAX: Final = 1 << 20
LOGIN_ADVICE: Final = (
    "set RAFTERCLI_USER and RAFTERCLI_PASSWORD to those of a user with +rafter.node|gateway"
)


class SecretFileError(Exception):
    """A file cannot be used. The text has its path and the reason, not its content."""


def read_secret_file(path: str, what: str, bytes_max: int, reader: int | None = None) -> bytes:
    """Return up to `bytes_max` bytes of a file; `what` names it in errors.

    `reader` is the uid of the user that needs the file; None: the user of this process. Raises
    SecretFileError.
    """
    try:
        # O_NONBLOCK, as opening a named pipe would block for ever.
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
    except OSError as error:
        raise SecretFileError(f"{what}: cannot be read: {error.strerror}") from error
    try:
        status = os.fstat(descriptor)
        if not stat.S_ISREG(status.st_mode):
            raise SecretFileError(f"{what}: is not a file")
        reader = os.geteuid() if reader is None else reader
        if is_exposed(stat.S_IMODE(status.st_mode), status.st_uid, reader):
            raise SecretFileError(
                f"{what}: is accessible to other users; it must have mode 0600 or 0400"
            )
        return os.read(descriptor, bytes_max)
    finally:
        os.close(descriptor)


def write_secret_file(path: str, what: str, data: bytes) -> None:
    """Replace a file atomically, blocking on the disk. Raises SecretFileError, naming `what`."""
    target = os.path.realpath(path)  # a symbolic link stays one
    directory, name = os.path.split(target)
    # Several shards may write at once.
    temporary = os.path.join(directory, f".{name}.{secrets.token_hex(8)}")
    try:
        with written_whole(target, temporary) as file:
            file.write(data)
    except OSError as error:
        raise SecretFileError(f"{what}: cannot be written: {error.strerror}") from error


class PasswordError(Exception):
    """The password file cannot be used. The text has its path and the reason, not its content."""


def with_password(config: Config, *, reader: int | None = None) -> Config:
    """Return the configuration with the passwords from the password files that it names.

    `reader` is the uid of the user that needs the file; None: the user of this process. Raises
    PasswordError.
    """
    passwords = {
        key: _read(key, path, reader)
        for key in PASSWORD_KEYS
        if (path := getattr(config.client, f"{key}_file"))
    }
    if not passwords:
        return config
    client = msgspec.structs.replace(config.client, **passwords)
    return msgspec.structs.replace(config, client=client)


def own_login(config: Config, environment: Mapping[str, str]) -> tuple[bytes, bytes]:
    """Return the user and the password with which this process logs in. Both may be empty."""
    password = environment.get("RAFTERCLI_PASSWORD", config.client.requirepass)
    return os.fsencode(environment.get("RAFTERCLI_USER", "")), os.fsencode(password)


def _read(key: str, path: str, reader: int | None) -> str:
    what = f"client.{key}_file {path}"
    try:
        data = read_secret_file(path, what, PASSWORD_FILE_BYTES_MAX, reader)
    except SecretFileError as error:
        raise PasswordError(str(error)) from error
    try:
        return password_in(data).decode("utf-8", "surrogateescape")
    except ValueError as error:
        raise PasswordError(f"{what}: {error}") from None


class UsersError(Exception):
    """The file of users cannot be used. The text has no password."""


def read_users(config: Config, *, reader: int | None = None) -> dict[bytes, User]:
    """Return the users of the file by name; none if there is no file.

    `reader` is the uid of the user that needs the file; None: the user of this process. Raises
    UsersError.
    """
    path = config.client.acl_file
    if not path:
        return {}
    what = f"client.acl_file {path}"
    try:
        data = read_secret_file(path, what, FILE_BYTES_MAX + 1, reader)
        if len(data) > FILE_BYTES_MAX:
            raise UsersError(f"{what}: has more than {FILE_BYTES_MAX} bytes")
        # Not decoded, since the key patterns that ACL SAVE writes may hold any bytes.
        users = parse_users(data.removeprefix(codecs.BOM_UTF8), COMMANDS)
    except SecretFileError as error:
        raise UsersError(str(error)) from error
    except RulesError as error:
        raise UsersError(f"{what}: {error}") from None
    if DEFAULT_USER not in users and not config.client.has_password:
        raise UsersError(
            f"{what}: needs a line for `user default`, or set client.requirepass_file: without a "
            "password anyone has full access"
        )
    return users
