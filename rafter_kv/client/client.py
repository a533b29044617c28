"""A small blocking client: one command at a time, over the first endpoint that works.

A command ends in exactly one way:

* its reply is returned;
* `ServerError`: the server refused it;
* `Unavailable`: it was not executed, because nothing could take it: no endpoint answered, or its
  group has no leader;
* `TimedOut`: a read got no answer in time, and nothing changed;
* `UnknownOutcome`: a write was sent and its answer never came, or not from all groups of its keys.
  It may have been executed, maybe in part, and it is never sent a second time: an INCR repeated
  blindly counts twice;
* `ReplyTooLarge`: a read whose answer is longer than this client agreed to buffer.

Endpoints are tried in order, beginning with the one that worked last. Each gets a fair share of
what is left of the timeout to accept the connection and answer HELLO, so one that hangs does not
use up the time of the others. Looking up its name does not count. One whose node was removed from
the cluster is dropped.

Not safe for use from several threads at once.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, Self, TypeVar

from rafter_kv.client.connection import (
    DEFAULT_USER,
    BrokenError,
    Connection,
    DeadlineError,
    Endpoint,
    EndpointError,
    NotSentError,
    RafterError,
    ReplyTooLarge,
    ServerError,
    TimedOut,
    Unavailable,
    UnknownOutcome,
    look_up,
    reason_of,
)
from rafter_kv.resp.request_encoding import pack_command
from rafter_kv.version import CLIENT_NAME

if TYPE_CHECKING:
    import socket
    import ssl

_Replies = TypeVar("_Replies")

TIMEOUT_SECONDS_DEFAULT: Final = 10.0
"""Longer than a server's own timeout of 4 to 8 s, whose error can say that nothing was executed."""
REPLY_BYTES_MAX_DEFAULT: Final = 1 << 30
"""Redis's largest value is 512 MiB; a reply may carry a few of them."""

READ_ONLY_COMMANDS: Final = frozenset(
    {
        b"COMMAND", b"DBSIZE", b"ECHO", b"EXISTS", b"EXPIRETIME", b"GET", b"GETRANGE",
        b"INFO", b"KEYS", b"MGET", b"PEXPIRETIME", b"PING", b"PTTL", b"RAFTER.STATUS", b"SCAN",
        b"STRLEN", b"SUBSTR", b"TIME", b"TTL", b"TYPE",
    }
)  # fmt: skip
"""Commands that may be sent again after a connection broke. Any other counts as a write."""

_UNAVAILABLE_CODES: Final = frozenset({"CLUSTERDOWN", "LOADING", "MASTERDOWN", "TRYAGAIN"})
"""Codes which a server sends only for a command that it did not begin to execute."""
_REMOVED: Final = "CLUSTERDOWN This node was removed"


class Client:
    """A connection to a cluster through any of `endpoints`, opened by the first command.

    `timeout_seconds` bounds each call as a whole: connecting, trying further endpoints, waiting for
    the reply. Look-ups of names are extra, at most one for each endpoint, and only the resolver of
    the operating system bounds them. `reply_bytes_max` bounds what is buffered of one reply. With
    `tls` connections are encrypted, and the host of an endpoint must match the certificate. Each
    connection logs in with `user` and `password`, and has the `name` in CLIENT LIST. Commands go to
    the keys of `database`.
    """

    def __init__(
        self,
        endpoints: Sequence[Endpoint],
        *,
        timeout_seconds: float = TIMEOUT_SECONDS_DEFAULT,
        reply_bytes_max: int = REPLY_BYTES_MAX_DEFAULT,
        tls: ssl.SSLContext | None = None,
        password: bytes | None = None,
        database: int = 0,
        user: bytes = DEFAULT_USER,
        name: bytes = CLIENT_NAME,
    ) -> None:
        if not endpoints:
            raise EndpointError("a client needs at least one endpoint")
        if not 0 < timeout_seconds < float("inf"):
            raise ValueError(f"timeout_seconds must be above 0, not {timeout_seconds}")
        self._endpoints = tuple(endpoints)
        self._timeout_seconds = timeout_seconds
        self._reply_bytes_max = reply_bytes_max
        self._tls = tls
        self._password = password
        self._database = database
        self._user = user
        self.name = name
        self.claim: tuple[bytes, ...] = ()
        """A command that each new connection sends first. Its -RESTORING fails the call."""
        self._preferred = 0  # position of the endpoint that worked last
        self._connection: Connection | None = None
        self._may_connect = True

    @classmethod
    def over(cls, connected: socket.socket, timeout_seconds: float) -> Self:
        """Return a client that takes over a connected socket, and never opens another."""
        endpoint = Endpoint("socket", connected.fileno())
        client = cls([endpoint], timeout_seconds=timeout_seconds)
        client._connection = Connection(endpoint, 0, REPLY_BYTES_MAX_DEFAULT, connected=connected)
        client._may_connect = False
        return client

    def at(self, endpoint: Endpoint) -> Client:
        """Return a new client with the same settings, for one endpoint."""
        return Client(
            [endpoint],
            timeout_seconds=self._timeout_seconds,
            reply_bytes_max=self._reply_bytes_max,
            tls=self._tls,
            password=self._password,
            database=self._database,
            user=self._user,
            name=self.name,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def endpoint(self) -> Endpoint | None:
        """Where this client is connected to, if it is."""
        return self._connection.endpoint if self._connection else None

    def close(self) -> None:
        """Close the connection. A later command opens a new one."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    @contextmanager
    def same_connection(self) -> Iterator[None]:
        """Raise Unavailable instead of reconnecting within the block, as is needed after WATCH."""
        before, self._may_connect = self._may_connect, False
        try:
            yield
        finally:
            self._may_connect = before

    def open_connection(self) -> Connection:
        """Return another connection, which the caller owns. Raises Unavailable and ServerError."""
        deadline = time.monotonic() + self._timeout_seconds
        return self._connect([*range(len(self._endpoints))], [], deadline)[0]

    def drop_endpoint(self) -> bool:
        """Stop using the current endpoint, unless it is the last; return whether it was dropped."""
        current = self._endpoints[self._preferred]
        others = tuple(endpoint for endpoint in self._endpoints if endpoint != current)
        if others:
            self.close()
            self._endpoints, self._preferred = others, 0
        return bool(others)

    def call(self, *arguments: bytes | str | int, read_only: bool | None = None) -> object:
        """Execute one command and return its reply; see the module's text for the errors.

        Bulk and status strings are bytes, nil is None; errors inside arrays are ServerError
        values. `read_only=None` looks the name up in READ_ONLY_COMMANDS.
        """
        if not arguments:
            raise ValueError("a command needs at least its name")
        if read_only is None:
            name = arguments[0]
            name = name if isinstance(name, bytes) else str(name).encode()
            read_only = name.upper() in READ_ONLY_COMMANDS
        request = pack_command(arguments)
        reply = self._exchange(
            lambda connection, deadline: connection.exchange(request, deadline), read_only
        )
        if _is_removed(reply) and self.drop_endpoint():
            return self.call(*arguments, read_only=read_only)
        if isinstance(reply, ServerError):
            raise _outcome(reply, read_only)
        return reply

    def call_many(self, commands: Sequence[Sequence[bytes | str | int]]) -> list[object]:
        """Execute writes in one pipeline and return their replies, in order; see `call`.

        A command that failed has its RafterError in the place of the reply. Raises UnknownOutcome
        if replies are missing: then any of the commands may have been executed.
        """
        requests = b"".join(map(pack_command, commands))
        replies = self._exchange(
            lambda connection, deadline: connection.exchange_many(
                requests, len(commands), deadline
            ),
            read_only=False,
        )
        removed = sum(map(_is_removed, replies))
        if removed and self.drop_endpoint() and removed == len(replies):
            return self.call_many(commands)
        return [
            _outcome(reply, read_only=False) if isinstance(reply, ServerError) else reply
            for reply in replies
        ]

    def _exchange(
        self, exchange: Callable[[Connection, float], _Replies], read_only: bool
    ) -> _Replies:
        """Try the endpoints in turn, until one replies or a retry would be unsafe."""
        deadline = time.monotonic() + self._timeout_seconds
        count = len(self._endpoints)
        untried = [(self._preferred + step) % count for step in range(count)]
        failures: list[str] = []
        if self._connection is not None and self._connection.is_stale():
            self.close()  # The server closed it while it was idle: nothing is in doubt.
        while True:
            if self._connection is None:
                self._connection, deadline = self._connect(untried, failures, deadline)
            connection = self._connection
            try:
                return exchange(connection, deadline)
            except NotSentError as error:
                self.close()
                failures.append(f"{connection.endpoint}: {error}")
            except BrokenError as error:
                self.close()
                if not read_only:
                    raise UnknownOutcome(
                        f"{connection.endpoint}: {error}; the command may have been executed"
                    ) from error
                failures.append(f"{connection.endpoint}: {error}")
            except DeadlineError as error:
                self.close()
                waited = f"{connection.endpoint}: no answer within {self._timeout_seconds:g} s"
                if read_only:
                    raise TimedOut(waited) from error
                raise UnknownOutcome(f"{waited}; the command may have been executed") from error
            except ReplyTooLarge as error:
                self.close()
                if read_only:
                    raise
                raise UnknownOutcome(f"{error}; the command has probably been executed") from error
            except BaseException:
                # Interrupted (Ctrl-C) with a reply outstanding: the next call must not read it.
                self.close()
                raise

    def _connect(
        self, untried: list[int], failures: list[str], deadline: float
    ) -> tuple[Connection, float]:
        """Open a connection to the first of `untried` that answers HELLO, taking it off the list.

        Also returns the deadline, later by the time of the look-ups: with a dead name server each
        takes seconds, and succeeds. Raises Unavailable with the reason of each endpoint when none
        is left.
        """
        if not self._may_connect:
            raise Unavailable("the connection was lost")
        while untried:
            share_seconds = (deadline - time.monotonic()) / len(untried)
            position = untried.pop(0)
            endpoint = self._endpoints[position]
            if share_seconds <= 0:
                failures.append(f"{endpoint}: no time left to try it")
                continue
            connection, began = None, time.monotonic()
            try:
                try:
                    addresses = look_up(endpoint)
                finally:
                    deadline += time.monotonic() - began
                share_end = time.monotonic() + share_seconds
                connection = Connection(
                    endpoint, share_end, self._reply_bytes_max, self._tls, addresses=addresses
                )
                connection.greet(share_end, self._password, self._database, self._user, self.name)
                reply = self.claim and connection.exchange(pack_command(self.claim), share_end)
                if isinstance(reply, ServerError):
                    raise reply if reply.code == "RESTORING" else BrokenError(reply.message)
            except (OSError, NotSentError, BrokenError, DeadlineError, ReplyTooLarge) as error:
                failures.append(f"{endpoint}: {reason_of(error)}")
                if connection is not None:
                    connection.close()
                continue
            except BaseException:
                if connection is not None:
                    connection.close()
                raise
            self._preferred = position
            return connection, deadline
        raise Unavailable("no endpoint answers: " + "; ".join(failures))

    def get(self, key: bytes | str) -> bytes | None:
        """Return the value of `key`, or None if there is none."""
        reply = self.call(b"GET", key)
        if reply is None or isinstance(reply, bytes):
            return reply
        raise unexpected_reply("GET", reply)

    def put(
        self,
        key: bytes | str,
        value: bytes | str,
        *,
        ttl_milliseconds: int | None = None,
        only_if_absent: bool = False,
        only_if_present: bool = False,
    ) -> bool:
        """Store a value; return False if the condition did not hold and nothing was changed.

        On True the value is on the disks of a majority. Without `ttl_milliseconds` a former time
        to live is removed.
        """
        options: list[bytes | int] = []
        if ttl_milliseconds is not None:
            options += [b"PX", ttl_milliseconds]
        if only_if_absent:
            options.append(b"NX")
        if only_if_present:
            options.append(b"XX")
        reply = self.call(b"SET", key, value, *options)
        if reply is None or reply == b"OK":
            return reply is not None
        raise unexpected_reply("SET", reply)

    def delete(self, *keys: bytes | str) -> int:
        """Remove keys; return how many of them existed."""
        return _integer("DEL", self.call(b"DEL", *keys))

    def increment(self, key: bytes | str, by: int = 1) -> int:
        """Add `by` to the integer at `key` (0 if absent) and return the sum."""
        return _integer("INCRBY", self.call(b"INCRBY", key, by))

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the values of `keys`, in order, with None for a missing key."""
        reply = self.call(b"MGET", *keys)
        if not isinstance(reply, list) or len(reply) != len(keys):
            raise unexpected_reply("MGET", reply)
        values: list[bytes | None] = []
        for value in reply:
            if isinstance(value, ServerError):
                raise value
            if value is not None and not isinstance(value, bytes):
                raise unexpected_reply("MGET", value)
            values.append(value)
        return values

    def scan(self, pattern: bytes | None = None, count: int | None = None) -> Iterator[list[bytes]]:
        """Yield the keys page by page; pages may be empty.

        Keys that are added or removed meanwhile may be missing.
        """
        options: list[bytes | int] = []
        if pattern is not None:
            options += [b"MATCH", pattern]
        if count is not None:
            options += [b"COUNT", count]
        cursor = b"0"
        while True:
            reply = self.call(b"SCAN", cursor, *options)
            match reply:
                case [bytes(cursor), list(keys)] if all(isinstance(key, bytes) for key in keys):
                    yield keys
                case _:
                    raise unexpected_reply("SCAN", reply)
            if cursor == b"0":
                return


def _is_removed(reply: object) -> bool:
    """Whether a node has refused a command, unexecuted, because it has left the cluster."""
    return isinstance(reply, ServerError) and reply.message.startswith(_REMOVED)


def _outcome(error: ServerError, read_only: bool) -> RafterError:
    """Classify a server error by whether the command may have been executed."""
    if error.code in _UNAVAILABLE_CODES:
        return Unavailable(error.message)
    if error.code == "TIMEOUT":
        return TimedOut(error.message) if read_only else UnknownOutcome(error.message)
    return error


def _integer(name: str, reply: object) -> int:
    if isinstance(reply, int) and not isinstance(reply, bool):
        return reply
    raise unexpected_reply(name, reply)


def unexpected_reply(name: str, reply: object) -> ServerError:
    """Build the error for a reply whose type the command cannot have."""
    return ServerError(f"ERR unexpected reply to {name}: {reply!r:.100}")
