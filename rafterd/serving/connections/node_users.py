"""Holds the users of a node: those of `client.acl_file`, with the changes of ACL commands.

The list is in shared memory, so all shards see the same one, even after a shard restarts. From
feature level 2 on, users are replicated instead, and this list no longer changes: see
`rafterd.cluster_settings`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final

from rafter_kv.server.commands.user_rules import RulesError, lines_of, list_text
from rafter_kv.server.front_end.acl.user_list import UserList
from rafter_kv.server.front_end.monitoring.command_watch import Later
from rafterd.config.schema import Config
from rafterd.config.secret_file import (
    FILE_BYTES_MAX,
    SecretFileError,
    UsersError,
    read_users,
    write_secret_file,
)
from rafterd.multiraft.shared_text import SharedText

NO_FILE: Final = (
    "This Redis instance is not configured to use an ACL file. client.acl_file of the "
    "configuration names one"
)
_TOO_LONG: Final = "The list of users would be longer than its file may be"


class NodeUsers(UserList):
    """The list of users as one shard sees it."""

    def __init__(self, config: Config, text: SharedText) -> None:
        super().__init__()
        self._config = config
        self._shared = text
        self.on_file: Callable[[dict[bytes, bytes]], None] = lambda _lines: None
        """Called with the users of the file after `load` and `save`."""

    def read(self) -> bytes:
        return self._shared.read() or b""

    def change(self, edit: Callable[[bytes], bytes]) -> None:
        """See `UserList`. Raises RulesError if the list gets too long for its file."""

        def checked(before: bytes | None) -> bytes:
            after = edit(before or b"")
            if len(after) > FILE_BYTES_MAX:
                raise RulesError(_TOO_LONG, reason=_TOO_LONG)
            return after

        self._shared.change(checked)

    def load_first(self) -> str | None:
        """Read the file unless another shard has, and return any error."""
        return self._load(lambda before: self._read_file() if before is None else before)

    def load(self) -> str | None:
        """Read the file again; return the error, if any."""
        if not self._config.client.acl_file:
            return NO_FILE
        error = self._load(lambda _: self._read_file())
        if error is None:
            self.on_file(lines_of(self.read()))
        return error

    def save(self, schedule: Callable[[], None], text: bytes | None = None) -> Later | str:
        """Return an action that writes the file on a thread, and answers None or an error.

        `schedule` is called after the answer. `text` is written in place of this list.
        """
        path = self._config.client.acl_file
        if not path:
            return NO_FILE
        content = self.read() if text is None else text
        if len(content) > FILE_BYTES_MAX:
            return _TOO_LONG

        def write() -> str | None:
            try:
                write_secret_file(path, f"client.acl_file {path}", content)
            except SecretFileError as error:
                return str(error)
            return None

        def begin(finish: Callable[[Any], object]) -> None:
            def end(written: asyncio.Future[str | None]) -> None:
                if written.result() is None:
                    self.on_file(lines_of(content))
                finish(written.result())
                schedule()

            asyncio.get_running_loop().run_in_executor(None, write).add_done_callback(end)

        return Later(begin)

    def _load(self, edit: Callable[[bytes | None], bytes]) -> str | None:
        try:
            self._shared.change(edit)
        except UsersError as error:
            return str(error)
        return None

    def _read_file(self) -> bytes:
        return list_text(read_users(self._config))
