"""The passwords of clients, from `client.requirepass_file` and its Sentinel counterpart."""

from __future__ import annotations

import msgspec

from rafter_kv.terminal.inputs import PASSWORD_FILE_BYTES_MAX, password_in
from rafterd.config.schema import PASSWORD_KEYS, Config
from rafterd.config.secret_file import SecretFileError, read_secret_file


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
