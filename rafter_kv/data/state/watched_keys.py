"""The leader's record of the keys that clients WATCH.

A watched key gets a token, which is removed when the key changes. A token consists of the replica's
identity and a number that is never used again. So a key counts as changed after a leader change, or
if its token was dropped. None of this is replicated.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, Final

from rafter_core.slices import as_list
from rafter_kv.data.state.change_journal import ChangeJournal
from rafter_kv.data.state.databases import DATABASE_NUMBERS
from rafter_kv.data.state.key_changes import FLUSHED, HANDED_OVER, SWAPPED, WRITTEN
from rafter_kv.data.state.observed_keys import KeyObserver, ObservedKeys
from rafter_kv.results import CHANGED, OK, Result

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rafter_kv.data.state.databases import Databases
    from rafter_kv.data.state.keyspace import KeySpace

WATCHED_MAX: Final = 1 << 16
"""Watched keys per database. Beyond this, the oldest counts as changed."""
LIST_CHANGES: Final = b" list"
"""After a version, it asks which keys have changed. Needs feature level 6."""


class _Versions(KeyObserver):
    """The tokens of the watched keys of one database. It ends with the last of them."""

    __slots__ = ("tokens",)

    def __init__(self) -> None:
        super().__init__(WRITTEN | FLUSHED | SWAPPED | HANDED_OVER, follows_number=True)
        self.tokens: OrderedDict[bytes, bytes] = OrderedDict()

    def notice(self, keyspace: ObservedKeys, change: int, key: bytes, _event: bytes, /) -> None:
        tokens = self.tokens
        if change & WRITTEN:
            tokens.pop(key, None)
        elif change == HANDED_OVER:
            self._drop([each for each in tokens if keyspace.hides(each)])
        else:  # a key that is absent before and after does not change
            self._drop([each for each in tokens if keyspace.table.get(each) is not None])
        if not tokens:
            keyspace.ignore(self)

    def _drop(self, keys: list[bytes]) -> None:
        for key in keys:
            del self.tokens[key]


def _versions_in(keyspace: KeySpace) -> _Versions | None:
    for observer in keyspace.observers:
        if isinstance(observer, _Versions):
            return observer
    return None


class WatchedKeys:
    """Issues and checks the tokens of one replica. `identity` is unique among replicas."""

    __slots__ = ("_identity", "_number")

    def __init__(self, identity: int) -> None:
        self._identity = b"%016x." % identity
        self._number = 0

    def watch(self, keyspace: KeySpace, keys: Sequence[bytes]) -> list[bytes]:
        """Return a token for the current version of each key."""
        versions = _versions_in(keyspace)
        if versions is None:
            versions = _Versions()
            keyspace.observe(versions)
        return [self._watch(versions.tokens, key) for key in as_list(keys)]

    def _watch(self, watched: OrderedDict[bytes, bytes], key: bytes) -> bytes:
        token = watched.get(key)
        if token is None:
            token = watched[key] = self._new_token()
            if len(watched) > WATCHED_MAX:
                watched.popitem(last=False)
        return token

    def are_unchanged(self, databases: Databases, watched: Sequence[bytes], now_ms: int) -> bool:
        """Return whether no key has changed or expired since its token was issued.

        `watched` is a flat list of database, key and token.
        """
        words = as_list(watched)
        for at in range(0, len(words), 3):
            key, keyspace = words[at + 1], databases.find(DATABASE_NUMBERS[words[at]])
            versions = _versions_in(keyspace)
            if versions is None or versions.tokens.get(key) != words[at + 2]:
                return False
            deadline_ms = keyspace.next_change_ms(key)
            if deadline_ms is not None and deadline_ms <= now_ms:
                return False
        return True

    def answer_version(self, keyspace: KeySpace, words: list[bytes], now_ms: int) -> Result:
        """Answer RAFTER.VERSION, given its arguments: a version and keys.

        For an empty version, return the current one. Otherwise return OK if no key has changed or
        expired since, and else CHANGED. With `LIST_CHANGES`, return the positions of those keys
        instead, unless the version is unknown.
        """
        journal = self._journal_of(keyspace)
        if not words[0]:
            return b"%b %d %d" % (journal.name, journal.version(), now_ms)
        fields, keys = words[0].removesuffix(LIST_CHANGES).split(), words[1:]
        if len(fields) != 3 or fields[0] != journal.name or not (fields[1] + fields[2]).isdigit():
            return CHANGED
        changed = journal.changed_positions(keys, int(fields[1]))
        due_ms = keyspace.next_deadline_ms()
        if due_ms is not None and due_ms <= now_ms:
            read_ms = int(fields[2])
            for at, key in enumerate(keys):
                if read_ms < (keyspace.next_change_ms(key) or 0) <= now_ms:
                    changed.append(at)
        if not changed:
            return OK
        return [*changed] if words[0].endswith(LIST_CHANGES) else CHANGED

    def _journal_of(self, keyspace: KeySpace) -> ChangeJournal:
        for observer in keyspace.observers:
            if isinstance(observer, ChangeJournal):
                return observer
        journal = ChangeJournal(self._new_token())
        keyspace.observe(journal)
        return journal

    def _new_token(self) -> bytes:
        self._number += 1
        return self._identity + b"%d" % self._number
