"""Encodes the messages of many groups, from one node to another, as one item.

The item is an array for msgpack, [to, sender, headers, extras, entries]:

- `headers` are bytes, with one _HEADER for each message: kind, flags, group, term, log term, index,
  commit, reject hint and body. The body is the number of entries for an APPEND or a PROPOSE, the
  priority for a request for votes, and else 0.
- `extras` have the fields that few messages use, in the order of the messages: the context if a
  flag says that there is one, and the snapshot of a SNAPSHOT.
- `entries` are those of all messages in turn, as [term, kind, payload, ...]. In an APPEND they
  follow its index. In a PROPOSE they have no index yet, and the term is 0.

A header has 58 bytes, little endian: two u8, then seven i64. The flags are 1 for a rejection and 2
for a context.

A node sends the messages of all its groups to another node at once. Numbers of a fixed length need
no check of their type, and one comparison checks the range of all: this halves the time for
decoding a message without entries.

Decoding checks everything, as in `serializer`: what encoding cannot have written is a DecodeError.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Any, Final, TypeAlias

from rafter_core.entries import Entry, EntryKind, is_number
from rafter_core.errors import DecodeError, InvariantError
from rafter_core.messages import (
    APPEND,
    ENTRIES_MAX,
    KINDS,
    MESSAGES_MAX,
    PRE_VOTE,
    PROPOSE,
    REMOTE_KINDS,
    SNAPSHOT,
    VOTE,
    Message,
)
from rafter_core.serializer import (
    entries_at,
    entry_items,
    snapshot_from_wire,
    snapshot_to_wire,
)
from rafter_core.slices import as_list

_PARTS: Final = 5
_HEADER: Final = struct.Struct("<BB7q")
_HEADER_BYTES: Final[int] = _HEADER.size
_pack_header: Final[Any] = _HEADER.pack
_unpack_header: Final[Any] = _HEADER.unpack_from
_Fields: TypeAlias = tuple[int, int, int, int, int, int, int, int, int]
_REJECT: Final = 1
_CONTEXT: Final = 2
_KIND_BY_BYTE: Final = tuple(
    KINDS[number] if number < len(KINDS) and KINDS[number] in REMOTE_KINDS else None
    for number in range(256)
)
_HAS_BODY: Final[tuple[bool, ...]] = tuple(
    kind not in REMOTE_KINDS or kind in (VOTE, PRE_VOTE, SNAPSHOT) for kind in KINDS
)
"""For each kind: whether `_body` is needed for a message without entries, if only to refuse it."""
_ENTRY_KINDS: Final[tuple[EntryKind, ...]] = tuple(EntryKind)


# -- encoding


def messages_to_wire(messages: Sequence[tuple[int, Message]]) -> list[object]:
    """Return (group, message) pairs, at least one and at most MESSAGES_MAX, as one array.

    Payloads are shared, not copied. Raises InvariantError for messages that are not from one node
    to one other, for a kind that never travels, and for what could not be decoded. `vote` and
    `responses` are left out: no kind that travels has them.
    """
    pairs = as_list(messages)
    first = pairs[0][1]
    to, sender = first.to, first.sender
    headers: list[bytes] = []
    extras: list[object] = []
    entries: list[Entry] = []
    for group, message in pairs:
        if message.to != to or message.sender != sender:
            raise InvariantError(f"{message} of group {group} cannot go from {sender} to {to}")
        kind = message.kind
        flags = body = 0
        if message.reject:
            flags = _REJECT
        if message.context:
            flags |= _CONTEXT
            extras.append(message.context)
        its_entries = message.entries
        if its_entries:
            # They are sent without their indexes.
            if kind is not APPEND or its_entries[0].index != message.index + 1:
                _check_entries(message)
            entries += its_entries
            body = len(its_entries)
        elif _HAS_BODY[kind]:
            body = _body(message, extras)
        try:
            header = _pack_header(
                kind, flags, group, message.term, message.log_term, message.index, message.commit,
                message.reject_hint, body,
            )  # fmt: skip
        except struct.error as error:
            raise InvariantError(f"{message} of group {group}: {error}") from error
        headers.append(header)
    return [to, sender, b"".join(headers), extras, entry_items(entries) if entries else entries]


def _check_entries(message: Message) -> None:
    """Refuse entries that are neither proposals nor those that follow the index of an APPEND."""
    if message.kind is not PROPOSE:
        raise InvariantError(f"{message} cannot have these entries: {message.entries!r:.200}")


def _body(message: Message, extras: list[object]) -> int:
    """Return the body of a message without entries, after adding its snapshot to `extras`."""
    kind = message.kind
    if kind is VOTE or kind is PRE_VOTE:
        return message.priority
    if kind is not SNAPSHOT:
        raise InvariantError(f"a message of kind {kind.name} was to leave its node")
    if message.snapshot is None:
        raise InvariantError("a SNAPSHOT message was to leave without its snapshot")
    extras.append(snapshot_to_wire(message.snapshot))
    return 0


# -- decoding


def messages_from_wire(item: object) -> list[tuple[int, Message]]:
    """Return the (group, message) pairs of an item, at least one. Raises DecodeError.

    All are of REMOTE_KINDS, and from one node to another. `RawNode.step` checks the rest: the
    sender, the term, and the fields that a kind uses.
    """
    to, sender, headers, extra_items, entries = _parts(item)
    extras = extra_items[::-1] if extra_items else extra_items  # taken from the end
    position = 0
    messages: list[tuple[int, Message]] = []
    for at in range(len(headers) // _HEADER_BYTES):
        fields: _Fields = _unpack_header(headers, at * _HEADER_BYTES)
        number, flags, group, term, log_term, index, commit, hint, body = fields
        # One comparison for all: the result is negative if one of them is.
        if (group | term | log_term | index | commit | hint | body) < 0:
            raise DecodeError("a number in a message is out of range")
        kind = _KIND_BY_BYTE[number]
        if kind is None:
            raise _wrong_kind(number)
        message = Message(
            kind=kind, to=to, sender=sender, term=term, log_term=log_term, index=index,
            commit=commit, reject_hint=hint,
        )  # fmt: skip
        if flags:
            _set_flags(message, flags, extras)
        if kind is APPEND or kind is PROPOSE:
            if body:
                begin = position
                position += 3 * body
                if body > ENTRIES_MAX or position > len(entries):
                    raise _too_many_entries(body)
                if kind is APPEND:
                    message.entries = entries_at(entries, begin, position, index + 1)
                else:
                    message.entries = _proposals_at(entries, begin, position)
        elif body or kind is SNAPSHOT:
            _set_body(message, body, extras)
        messages.append((group, message))
    if position != len(entries) or extras:
        raise DecodeError("there is more in an item than its messages have")
    return messages


def _parts(item: object) -> tuple[int, int, bytes, list[Any], list[Any]]:
    """Return the parts of an item."""
    if type(item) is not list or len(item) != _PARTS:
        raise DecodeError(f"messages are not an array of {_PARTS} parts")
    to, sender, headers, extras, entries = item
    if type(to) is not int or type(sender) is not int or not is_number(to | sender):
        raise DecodeError("messages go from no node, or to none")
    if type(headers) is not bytes or not headers or len(headers) % _HEADER_BYTES:
        raise DecodeError(f"the headers of messages are not {_HEADER_BYTES} bytes for each")
    if len(headers) > MESSAGES_MAX * _HEADER_BYTES:
        raise DecodeError(f"an item has more than {MESSAGES_MAX} messages")
    if type(extras) is not list:
        raise DecodeError(f"the extras of messages are {type(extras).__name__}, not an array")
    if type(entries) is not list:
        raise DecodeError(f"the entries of messages are {type(entries).__name__}, not an array")
    return to, sender, headers, extras, entries


def _wrong_kind(number: int) -> DecodeError:
    if number >= len(KINDS):
        return DecodeError(f"message kind {number} is unknown")
    return DecodeError(f"messages of kind {KINDS[number].name} do not travel")


def _too_many_entries(count: int) -> DecodeError:
    if count > ENTRIES_MAX:
        return DecodeError(f"a message has {count} entries, more than {ENTRIES_MAX}")
    return DecodeError(f"a message has {count} entries, more than are left")


def _set_flags(message: Message, flags: int, extras: list[object]) -> None:
    """Decode the flags into a message."""
    if flags > _REJECT | _CONTEXT:
        raise DecodeError(f"the flags of a message are {flags}")
    message.reject = bool(flags & _REJECT)
    if flags & _CONTEXT:
        context = extras.pop() if extras else None
        if type(context) is not bytes or not context:
            raise DecodeError("the context of a message is missing, empty or not bytes")
        message.context = context


def _set_body(message: Message, body: int, extras: list[object]) -> None:
    """Decode the body of a message without entries."""
    kind = message.kind
    if kind is VOTE or kind is PRE_VOTE:
        message.priority = body
    elif body:
        raise DecodeError(f"a message of kind {kind.name} has no entries")
    else:
        message.snapshot = snapshot_from_wire(extras.pop() if extras else None)


def _proposals_at(items: list[Any], begin: int, end: int) -> list[Entry]:
    """Return the entries of a forwarded proposal: without term and index, with their payload."""
    entries: list[Entry] = []
    for position in range(begin, end, 3):
        term, kind, payload = items[position : position + 3]
        if type(term) is not int or term != 0:
            raise DecodeError("the term of a proposal is not 0")
        if type(payload) is not bytes:
            raise DecodeError(f"the payload of a proposal is {type(payload).__name__}, not bytes")
        if type(kind) is not int or not 0 <= kind < EntryKind.STRIPPED:
            raise DecodeError("the kind of a proposal is unknown")
        entries.append(Entry(0, 0, _ENTRY_KINDS[kind], payload))
    return entries
