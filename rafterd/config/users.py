"""The users of clients, from the file in `client.acl_file`."""

from __future__ import annotations

from typing import Final

from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.commands.user_rules import RulesError, parse_users
from rafter_kv.server.front_end.acl.user import DEFAULT_USER, User
from rafter_transport.text_files import wide_encoding, without_byte_order_mark
from rafterd.config.schema import Config
from rafterd.config.secret_file import SecretFileError, read_secret_file

FILE_BYTES_MAX: Final = 1 << 20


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
        wide = wide_encoding(data)
        if wide is not None:
            raise UsersError(f"{what}: is saved as {wide}: save it as UTF-8")
        users = parse_users(without_byte_order_mark(data), COMMANDS)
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
