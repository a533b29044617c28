"""Applies users and settings to the clients of a shard, in a node or in a gateway."""

import logging
from collections.abc import Mapping

from rafter_core.log_event import LogEvent
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.commands.user_rules import ListedUsers, RulesError, parse_user
from rafter_kv.server.front_end.acl.user import User
from rafterd.cluster_settings.document import Document
from rafterd.cluster_settings.files import Lines
from rafterd.serving.front import ClientFront

logger = logging.getLogger(f"rafter.{__name__}")


class SettingsInForce:
    """Call it on the shard's event loop."""

    def __init__(self, front: ClientFront) -> None:
        self._front = front
        self._users = ListedUsers({}, _user)
        self._origin: tuple[int, Lines] = (0, {})

    @property
    def lines(self) -> Mapping[bytes, bytes]:
        """The line of ACL LIST for each user."""
        return self._users.lines

    def use_users(self, lines: Lines, origin: tuple[int, Lines], *, keeps_changed: bool) -> None:
        """Replace the users. With another `origin`, changed users lose their connections.

        The origin is the number of loads of ACL files, and the cluster's initial users.
        """
        if lines != self._users.lines:
            self._users = self._users.with_lines(lines)
            self._front.clients.use_users(self._users, keeps_changed and origin == self._origin)
        self._origin = origin

    def use_values(
        self, document: Document, configured: dict[str, str], is_founding: bool
    ) -> dict[str, str]:
        """Apply the parameters of CONFIG SET and the mark of a restore; return the parameters."""
        values = configured | document.overrides
        if values["announce-mode"] == "default":
            values["announce-mode"] = "standalone" if is_founding else document.default_mode
        self._front.use_settings(values)
        owner = document.restore.owner if document.restore else ""
        self._front.clients.keep_out(document.unfinished_restore, owner)
        return values


def _user(line: bytes) -> User:
    """Parse a line. A user with rules of a later version is disabled on this node."""
    _, name, *rules = line.split()
    try:
        return parse_user(name, rules, COMMANDS)
    except RulesError as error:
        logger.error(LogEvent("user disabled", user=name, error=error))
        return parse_user(name, [], COMMANDS)
