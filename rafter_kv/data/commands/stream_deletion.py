"""XDELEX and XACKDEL: delete stream entries, with a policy for the groups that refer to them."""

from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.costs import CHANGE_COST
from rafter_kv.data.command_spec import Access
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.declare import WRITE_FAST, data_commands
from rafter_kv.data.commands.long_commands import incremental
from rafter_kv.data.commands.stream_access import take_stream
from rafter_kv.data.commands.stream_ids import parse_id
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.stream import Stream
from rafter_kv.results import SYNTAX_ERROR, Arguments, CommandError, PagedArray, Result

# The reply for each ID.
_NOT_FOUND: Final = -1
_DELETED: Final = 1
_STILL_REFERENCED: Final = 2

_COMPLEXITY: Final = "O(1) for each ID; with DELREF or ACKED, O(N) where N is the number of groups."

command: Final = data_commands(group="stream", level=3, access=Access.WRITE)


def _parse(arguments: Arguments, at: int) -> tuple[bytes, Arguments]:
    """Return the policy, if any, and the IDs. Raises CommandError."""
    policy = b""
    ids: Arguments = []
    while at < len(arguments):
        option = arguments[at].upper()
        at += 1
        if option in (b"KEEPREF", b"DELREF", b"ACKED") and not policy:
            policy = option
        elif option == b"IDS" and at < len(arguments):
            count = parse_integer(arguments[at]) or 0
            if count < 1:
                raise CommandError("-ERR Number of IDs must be a positive integer")
            if at + count >= len(arguments):
                raise CommandError("-ERR The `numids` parameter must match the number of arguments")
            ids = arguments[at + 1 : at + 1 + count]
            at += 1 + count
        else:
            raise CommandError(SYNTAX_ERROR)
    return policy, ids


class _Deletion:
    """The changes of one command to a stream."""

    def __init__(self, stream: Stream, policy: bytes) -> None:
        self._stream = stream
        self._policy = policy
        self.has_acknowledged = False

    def acknowledge(self, name: bytes, entry_id: int) -> bool:
        """Remove an entry from the pending entries of a group; return whether it was pending."""
        group = self._stream.own_group(name)
        if group is None or not group.acknowledge(entry_id):
            return False
        self._stream.settle(group)
        self.has_acknowledged = True
        return True

    def delete(self, entry_id: int) -> Incremental[int]:
        """Delete an entry if the policy allows it, and return its reply."""
        if self._policy in (b"DELREF", b"ACKED"):
            pending_in = []
            for name, group in self._stream.groups.items():
                if group.pending.get(entry_id) is not None:
                    pending_in.append(name)
                if self._policy == b"ACKED" and (pending_in or group.last_id < entry_id):
                    return _STILL_REFERENCED
                yield 1
            for name in pending_in:
                self.acknowledge(name, entry_id)
                yield CHANGE_COST
        return _DELETED if self._stream.remove(entry_id) else _NOT_FOUND


@command(b"XACKDEL", -6, WRITE_FAST, "8.2.0",
         "Acknowledges entries for a consumer group, and removes them from the stream.",
         _COMPLEXITY)  # fmt: skip
@command(b"XDELEX", -5, WRITE_FAST, "8.2.0",
         "Removes entries from a stream, with a policy for those that are not acknowledged.",
         _COMPLEXITY)  # fmt: skip
@incremental
def delete_entries(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """XDELEX key, and XACKDEL key group, with [KEEPREF | DELREF | ACKED] IDS numids id ..."""
    key, group = arguments[1], arguments[2] if arguments[0] == b"XACKDEL" else None
    stream = take_stream(keyspace, key, now_ms)
    policy, texts = _parse(arguments, 2 if group is None else 3)
    replies = PagedArray()
    if stream is None or (group is not None and stream.group(group) is None):
        for _ in texts:
            replies.append(_NOT_FOUND)
            yield 1
        return replies.result()
    ids = []
    for text in texts:
        ids.append(parse_id(text))
        yield CHANGE_COST
    deletion, length = _Deletion(stream, policy), len(stream)
    for entry_id in ids:
        reply = _NOT_FOUND
        if group is None:
            reply = yield from deletion.delete(entry_id)
        elif deletion.acknowledge(group, entry_id):
            reply = yield from deletion.delete(entry_id)
            reply = _DELETED if reply == _NOT_FOUND else reply
        replies.append(reply)
        yield 2 * CHANGE_COST
    if len(stream) < length:
        keyspace.changed(key, stream, b"xdel")
    elif deletion.has_acknowledged:
        keyspace.changed(key, stream)
    return replies.result()
