"""ACL SETUSER, DELUSER, LOAD and SAVE: they change the users of the cluster.

Below feature level 2 they change those of one node, on all its shards.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from rafter_core.features import SETTINGS_LEVEL
from rafter_core.slices import finish
from rafter_kv.costs import pages_of
from rafter_kv.data.commands.long_commands import run_inline
from rafter_kv.results import OK, CommandError, LongCommand
from rafter_kv.server.commands.local_command import ADMIN, REGISTRY, quoted, server_commands
from rafter_kv.server.commands.long_handlers import replicated_settings, reply_later
from rafter_kv.server.commands.user_rules import (
    RulesError,
    editing_line,
    is_always_accepted,
    lines_of,
    parse_users,
)
from rafter_kv.server.front_end.acl.user import DEFAULT_USER
from rafter_kv.server.front_end.acl.user_list import EditUnfinished, EditUsers
from rafter_kv.server.front_end.level_errors import level_advice
from rafter_kv.server.front_end.monitoring.command_watch import LOAD_USERS, SAVE_USERS, USE_USERS

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rafter_core.slices import Incremental, Work
    from rafter_kv.results import Result
    from rafter_kv.server.commands.command import Commands
    from rafter_kv.server.front_end.front_end import ClientConnection, ClientRegistry, FrontEnd

_COMMAND_RULE: Final = re.compile(rb"(?:^|[( ])[-+]([\w.|-]+)")
_KEEPS_DEFAULT: Final = "-ERR The 'default' user cannot be removed"
_INLINE_NAMES_MAX: Final = 2048

local: Final = server_commands(group="server")


@local(b"ACL|SETUSER", -3, ADMIN, "6.0.0", "Creates or modifies a user.",
       differs="Is durable, and applies to all nodes: see [users](users.md).")  # fmt: skip
def _set_user(connection: ClientConnection, command: list[bytes]) -> Result:
    """ACL SETUSER name [rule …]: change a user, or create one without other permissions."""
    name, rules = command[2], command[3:]
    if name == DEFAULT_USER and replicated_settings(connection) is None:
        return "-ERR The 'default' user may do everything, with the password of the server"
    if not name or name.split() != [name] or b"\0" in name:
        return "-ERR Usernames can't contain spaces or null characters"
    may_wait = replicated_settings(connection) is not None
    return _change(connection, _UserEdit(connection.front_end, name, rules, may_wait).edit)


@dataclass(eq=False, repr=False)  # the rules may hold passwords
class _UserEdit:
    """Applies rules to one user. If it `_may_wait`, long work continues in the background."""

    _front_end: FrontEnd
    _name: bytes
    _rules: list[bytes]
    _may_wait: bool
    _before: bytes | None = None
    _after: Result = None
    """The line that `_before` becomes, or an error; None while that is unknown."""

    def edit(self, users: Mapping[bytes, bytes]) -> tuple[dict[bytes, bytes], Result]:
        """See `EditUsers`. Raises EditUnfinished."""
        line = users.get(self._name, b"")
        if self._before is None or (self._after is not None and line != self._before):
            work = self._editing(line)
            self._before, self._after = line, run_inline(work) if self._may_wait else finish(work)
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
        level = max(self._front_end.feature_level, SETTINGS_LEVEL)
        for named in {*_COMMAND_RULE.findall(rule)}:
            needed = _level_of(named)
            if needed > level and self._front_end.nodes_below(needed):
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

    if len(command) > _INLINE_NAMES_MAX and replicated_settings(connection) is not None:
        connection.front_end.slices.begin_soon(collect())
    else:
        finish(collect())
    return _KEEPS_DEFAULT if DEFAULT_USER in deleted else _change(connection, edit)


def _refusal(error: RulesError) -> str:
    return f"-ERR Error in ACL SETUSER modifier '{quoted(error.rule)}': {error.reason}"


def _change(connection: ClientConnection, edit: EditUsers) -> Result:
    if cluster := replicated_settings(connection):
        return reply_later(connection, partial(cluster.change, edit, {}))
    reply: Result = None

    def change(text: bytes) -> bytes:
        nonlocal reply
        users = lines_of(text)
        changed, reply = edit(users)
        return b"".join(line + b"\n" for line in (users | changed).values() if line)

    try:
        connection.front_end.clients.user_list.change(change)
    except CommandError as error:
        return error.line
    except RulesError as error:
        return _refusal(error)
    return _use(connection, reply, keeps_changed=True)


def use_list(clients: ClientRegistry, commands: Commands, *, keeps_changed: bool) -> None:
    """Apply the current user list to a shard's clients: the handler of USE_USERS."""
    clients.use_users(parse_users(clients.user_list.read(), commands), keeps_changed)


@local(b"ACL|LOAD", 2, ADMIN, "6.0.0", "Replaces all users with those in this node's ACL file.")
def load_users(connection: ClientConnection, _command: list[bytes]) -> Result:
    """ACL LOAD: read the file again, and close the connections of users that it changes."""
    if cluster := replicated_settings(connection):
        return reply_later(connection, cluster.load)
    error = connection.front_end.clients.watch.answer([LOAD_USERS])
    return _use(connection, OK, keeps_changed=False) if error is None else f"-ERR {error}"


@local(b"ACL|SAVE", 2, ADMIN, "6.0.0", "Writes the users to this node's ACL file.")
def save_users(connection: ClientConnection, _command: list[bytes]) -> Result:
    """ACL SAVE: write the users into their file."""
    if cluster := replicated_settings(connection):
        return reply_later(connection, cluster.save)

    def join(answers: list[Any]) -> Result:
        return OK if answers[0] is None else f"-ERR {answers[0]}"

    slot, position = connection.own_slot(), connection.current_position
    return connection.front_end.clients.watch.ask_own([SAVE_USERS], join, slot, position)


def _use(connection: ClientConnection, result: Result, *, keeps_changed: bool) -> Result:
    """Apply the current user list on all shards of the node, and then reply."""
    slot, position = connection.own_slot(), connection.current_position
    watch = connection.front_end.clients.watch
    return watch.ask([USE_USERS, keeps_changed], lambda _answers: result, slot, position)
