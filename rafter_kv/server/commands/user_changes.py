"""ACL SETUSER, DELUSER, LOAD and SAVE: they change the users of the cluster."""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final

from rafter_core.slices import finish
from rafter_kv.costs import pages_of
from rafter_kv.data.commands.long_commands import run_inline
from rafter_kv.results import OK, CommandError, LongCommand
from rafter_kv.server.commands.local_command import ADMIN, REGISTRY, quoted, server_commands
from rafter_kv.server.commands.long_handlers import reply_later, settings_of
from rafter_kv.server.commands.user_rules import (
    RulesError,
    editing_line,
    is_always_accepted,
)
from rafter_kv.server.front_end.acl.cluster_settings import EditUnfinished, EditUsers
from rafter_kv.server.front_end.acl.user import DEFAULT_USER
from rafter_kv.server.front_end.level_errors import level_advice

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rafter_core.slices import Incremental, Work
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection, FrontEnd

_COMMAND_RULE: Final = re.compile(rb"(?:^|[( ])[-+]([\w.|-]+)")
_KEEPS_DEFAULT: Final = "-ERR The 'default' user cannot be removed"
_INLINE_NAMES_MAX: Final = 2048

local: Final = server_commands(group="server")


@local(b"ACL|SETUSER", -3, ADMIN, "6.0.0", "Creates or modifies a user.",
       differs="Is durable, and applies to all nodes: see [users](users.md).")  # fmt: skip
def _set_user(connection: ClientConnection, command: list[bytes]) -> Result:
    """ACL SETUSER name [rule …]: change a user, or create one without other permissions."""
    name, rules = command[2], command[3:]
    if not name or name.split() != [name] or b"\0" in name:
        return "-ERR Usernames can't contain spaces or null characters"
    return _change(connection, _UserEdit(connection.front_end, name, rules).edit)


@dataclass(eq=False, repr=False)  # the rules may hold passwords
class _UserEdit:
    """Applies rules to one user. Long work continues in the background."""

    _front_end: FrontEnd
    _name: bytes
    _rules: list[bytes]
    _before: bytes | None = None
    _after: Result = None
    """The line that `_before` becomes, or an error; None while that is unknown."""

    def edit(self, users: Mapping[bytes, bytes]) -> tuple[dict[bytes, bytes], Result]:
        """See `EditUsers`. Raises EditUnfinished."""
        line = users.get(self._name, b"")
        if self._before is None or (self._after is not None and line != self._before):
            self._before, self._after = line, run_inline(self._editing(line))
            if isinstance(self._after, LongCommand):
                self._front_end.slices.begin_soon(self._finishing(self._after))
                self._after = None
        if self._after is None:
            raise EditUnfinished
        if not isinstance(self._after, bytes):
            raise CommandError(str(self._after))
        return {self._name: self._after}, OK

    def _finishing(self, rest: LongCommand) -> Work:
        self._after = yield from rest.executed()

    def _editing(self, line: bytes) -> Incremental[Result]:
        try:
            for rule in self._rules:
                if rule.startswith((b"+", b"-", b"(")):
                    self._check_level(rule)
                yield 1
            return (yield from editing_line(self._name, line, self._rules, REGISTRY))
        except RulesError as error:
            return _refusal(error)

    def _check_level(self, rule: bytes) -> None:
        """Older nodes would disable a user whose rules name a command that they do not know."""
        for named in {*_COMMAND_RULE.findall(rule)}:
            needed = _level_of(named)
            if needed > self._front_end.feature_level and self._front_end.nodes_below(needed):
                reason = f"it needs feature level {needed}: {level_advice(self._front_end)}"
                raise RulesError(reason, rule, reason)


def _level_of(named: bytes) -> int:
    """Return the feature level from which all nodes know a command or subcommand in a rule."""
    head = named.partition(b"|")[0]
    spec = None if is_always_accepted(head) else REGISTRY.get(head.upper())
    if spec is None:
        return 0
    part = next((each for each in spec.subcommands if each.name == named.upper()), None)
    return max(spec.level, 0 if part is None else part.needed_level([b""] * abs(part.arity)))


@local(b"ACL|DELUSER", -3, ADMIN, "6.0.0", "Removes users, and closes their connections.")
def _delete_users(connection: ClientConnection, command: list[bytes]) -> Result:
    """ACL DELUSER name …: remove users, and close their connections."""
    deleted: dict[bytes, bytes] = {}
    is_complete = False

    def collect() -> Work:
        nonlocal is_complete
        for page in pages_of(islice(command, 2, None)):
            deleted.update(dict.fromkeys(page, b""))
            yield len(page)
        is_complete = True

    def edit(users: Mapping[bytes, bytes]) -> tuple[dict[bytes, bytes], Result]:
        if not is_complete:
            raise EditUnfinished
        if DEFAULT_USER in deleted:
            raise CommandError(_KEEPS_DEFAULT)
        return deleted, sum(map(deleted.__contains__, users))

    if len(command) > _INLINE_NAMES_MAX:
        connection.front_end.slices.begin_soon(collect())
    else:
        finish(collect())
    return _KEEPS_DEFAULT if DEFAULT_USER in deleted else _change(connection, edit)


def _refusal(error: RulesError) -> str:
    return f"-ERR Error in ACL SETUSER modifier '{quoted(error.rule)}': {error.reason}"


def _change(connection: ClientConnection, edit: EditUsers) -> Result:
    return reply_later(connection, partial(settings_of(connection).change, edit, {}))


@local(b"ACL|LOAD", 2, ADMIN, "6.0.0", "Replaces all users with those in this node's ACL file.")
def load_users(connection: ClientConnection, _command: list[bytes]) -> Result:
    """ACL LOAD: read the file again, and close the connections of users that it changes."""
    return reply_later(connection, settings_of(connection).load)


@local(b"ACL|SAVE", 2, ADMIN, "6.0.0", "Writes the users to this node's ACL file.")
def save_users(connection: ClientConnection, _command: list[bytes]) -> Result:
    """ACL SAVE: write the users into their file."""
    return reply_later(connection, settings_of(connection).save)
