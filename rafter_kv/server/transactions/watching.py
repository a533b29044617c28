"""WATCH: ask the leaders of keys for tokens, by which they see later whether a key has changed."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from rafter_core.sessions.completion import deliver
from rafter_kv.costs import pages_of
from rafter_kv.data.machine.steps import WATCH
from rafter_kv.data.state.databases import DATABASES, with_database
from rafter_kv.results import OK, Result
from rafter_kv.server.front_end.connection_state import ConnectionHold
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING, Answers, joined_error
from rafter_kv.server.front_end.in_flight.transaction import End, Transaction
from rafter_kv.server.front_end.wait_reasons import WaitReason
from rafter_kv.server.transactions.outcomes import DONE, WATCH_FAILED, outcome_of
from rafter_kv.slot_table import MOVED
from rafter_kv.slots import slot_of

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection, Groups
    from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot

KEYS_MAX: Final = 16384
"""Keys that one connection may watch."""
_NO_TOKEN: Final = b"0"
"""The token after a failed WATCH. The key counts as changed, unless a later WATCH succeeds."""


def watch_keys(connection: ClientConnection, keys: list[bytes]) -> Result:
    """Answer WATCH. The connection is held until the tokens arrive."""
    watched, database = connection.watched, connection.database
    distinct: dict[bytes, None] = {}
    for page in pages_of(keys):
        distinct.update(dict.fromkeys(page))
        if len(distinct) > KEYS_MAX:
            break
    keys = [key for key in distinct if watched.get((database, key), _NO_TOKEN) == _NO_TOKEN]
    if len(watched) + sum([(database, key) not in watched for key in keys]) > KEYS_MAX:
        watched[0, b""] = _NO_TOKEN
        return f"-ERR too many watched keys: the limit is {KEYS_MAX}"
    if not keys:
        return OK
    for key in keys:
        watched[database, key] = _NO_TOKEN
    hold = connection.hold(WaitReason.COMMAND)
    _ask(
        connection, keys, partial(_reply, connection.own_slot(), connection.current_position, hold)
    )
    return PENDING


def check_tokens(groups: Groups, transaction: Transaction, end: End) -> None:
    """Read whether the watched keys are unchanged so far. A commit has to check them again."""
    group_by_slot = groups.table.group_by_slot
    requests: dict[int, tuple[list[bytes], list[bytes]]] = {}  # by group and database
    for (database, key), token in (transaction.watched or {}).items():
        place = group_by_slot[slot_of(key)] * DATABASES + database
        if place not in requests:
            requests[place] = with_database(database, [WATCH]), []
        request, of_request = requests[place]
        request.append(key)
        of_request.append(token)
    tokens: list[Result] = [[*each] for _, each in requests.values()]
    answers = Answers(transaction.source, len(requests), partial(_compare, tokens, end))
    for at, (place, (request, _)) in enumerate(requests.items()):
        groups.submit(place // DATABASES, request, False, answers, at)


def _compare(tokens: list[Result], end: End, replies: list[Result]) -> None:
    error = joined_error(replies, False)
    end(outcome_of(error) if error else DONE if replies == tokens else WATCH_FAILED)


def _reply(slot: ReplySlot, position: int, hold: ConnectionHold, result: Result) -> None:
    deliver((slot,), (position,), (result,))
    hold.end()


def _ask(connection: ClientConnection, keys: list[bytes], reply: Callable[[Result], None]) -> None:
    groups = connection.groups
    group_by_slot = groups.table.group_by_slot
    parts: dict[int, list[bytes]] = {}
    for key in keys:
        parts.setdefault(group_by_slot[slot_of(key)], []).append(key)
    take = partial(_take_tokens, connection, [*parts.values()], reply)
    tokens = Answers(connection, len(parts), take)
    for part, (group, of_group) in enumerate(parts.items()):
        groups.submit(group, [WATCH, *of_group], False, tokens, part)


def _take_tokens(
    client: ClientConnection,
    parts: list[list[bytes]],
    reply: Callable[[Result], None],
    replies: list[Result],
) -> None:
    """Keep the tokens from the leaders, for the keys of each group."""
    if MOVED in replies:
        _ask(client, [key for keys in parts for key in keys], reply)
        return
    error = joined_error(replies, False)
    if error is None:
        watched, database = client.watched, client.database
        for keys, tokens in zip(parts, replies, strict=True):
            assert isinstance(tokens, list)
            for at, key in enumerate(keys):
                token = tokens[at]
                assert isinstance(token, bytes)
                watched[database, key] = token
    reply(error or OK)
