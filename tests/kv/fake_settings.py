"""Users and settings for a front end without a cluster."""

import asyncio
from collections.abc import Mapping

from rafter_kv.results import OK, CommandError
from rafter_kv.server.commands.configuration import WATCH_FIELDS
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.commands.user_rules import described, parse_users
from rafter_kv.server.front_end.acl.cluster_settings import EditUnfinished, EditUsers, Finish
from rafter_kv.server.front_end.front_end import ClientRegistry


class FakeSettings:
    """Applies each change in the next iteration of the loop. Of the settings, only the watch's."""

    def __init__(self, clients: ClientRegistry) -> None:
        self._clients = clients
        self.attempts = 0
        self.file = b""

    def change(self, edit: EditUsers, values: Mapping[str, str | None], finish: Finish) -> None:
        asyncio.get_running_loop().call_soon(self._change, edit, values, finish)

    def _change(self, edit: EditUsers, values: Mapping[str, str | None], finish: Finish) -> None:
        self.attempts += 1
        lines = {name: described(user) for name, user in self._clients.users.items()}
        try:
            changed, reply = edit(lines)
        except EditUnfinished:
            self.change(edit, values, finish)
            return
        except CommandError as error:
            finish(error.line)
            return
        if changed:
            text = b"\n".join((lines | changed).values())
            self._clients.use_users(parse_users(text, COMMANDS), keeps_changed=True)
        watch = self._clients.watch
        fields = {
            WATCH_FIELDS[name]: int(values[name] or 0) for name in values.keys() & WATCH_FIELDS
        }
        watch.use(watch.settings._replace(**fields))
        finish(reply)

    def load(self, finish: Finish) -> None:
        self._clients.use_users(parse_users(self.file, COMMANDS))
        asyncio.get_running_loop().call_soon(finish, OK)

    def save(self, finish: Finish) -> None:
        asyncio.get_running_loop().call_soon(finish, OK)
