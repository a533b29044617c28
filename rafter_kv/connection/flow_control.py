"""Back pressure: when a connection reads requests, and how it is closed."""

from __future__ import annotations

import asyncio
from collections import deque
from functools import partial
from typing import TYPE_CHECKING

from mypy_extensions import mypyc_attr

from rafter_core.sessions.completion import deliver
from rafter_kv.connection.client_watch import ClientWatch
from rafter_kv.connection.push_queue import PushQueue
from rafter_kv.connection.unread_replies import UnreadReplies
from rafter_kv.front_end.front_end import SLOW_SECONDS_MAX, ClientConnection
from rafter_kv.results import LongResult
from rafter_kv.server_commands.revocation import may_listen, recheck

if TYPE_CHECKING:
    from collections.abc import Callable

    from rafter_kv.front_end.front_end import FrontEnd
    from rafter_kv.front_end.reply_slot import Replies, ReplySlot


@mypyc_attr(allow_interpreted_subclasses=True)
class FlowControl(ClientConnection):
    """Pauses and resumes the transport of a connection, and closes it.

    Requests are read as long as unanswered requests and unread replies stay within their limits.
    Most clients read replies only after they have sent all requests, so reading must not stop for
    good while a client does not read.
    """

    __slots__ = (
        "_bytes_max",
        "_closes_when_answered",
        "_commands_max",
        "_held_data",
        "_is_closing",
        "_is_eof_received",
        "_is_flush_scheduled",
        "_is_half_closed",
        "_is_push_scheduled",
        "_loop",
        "_pushes",
        "_send_away",
        "_slots",
        "_transport",
        "_unanswered_bytes",
        "_unread",
        "_watch",
    )

    def __init__(self, front_end: FrontEnd, answers_for_shard: bool = False) -> None:
        super().__init__(front_end, answers_for_shard)
        self._commands_max = front_end.limits.unanswered_commands_max
        self._bytes_max = front_end.limits.unanswered_bytes_max
        self._loop: asyncio.AbstractEventLoop | None = None
        self._transport: asyncio.Transport | None = None
        self._watch: ClientWatch | None = None
        self._slots: deque[ReplySlot] = deque()
        self._unanswered_bytes = 0  # of requests that are being executed
        self._unread: UnreadReplies | None = None  # set while the write buffer is full
        self._is_closing = False  # no further request is taken; replies still go out
        self._closes_when_answered = False  # the connection is closed when all replies are sent
        self._is_half_closed = False  # all replies are sent; the client has to close
        self._is_eof_received = False  # the client has closed its half of the connection
        self._is_flush_scheduled = False
        self._is_push_scheduled = False
        self._pushes: PushQueue | None = None  # made with the first subscription
        self._held_data = bytearray()  # read, and not parsed yet
        self._send_away: Callable[[ClientConnection], bool] | None = None

    @property
    def write_buffer_bytes(self) -> int:
        """Bytes of replies and pushes that the client has not taken yet."""
        if self._transport is None:
            return 0
        pushes = self._pushes
        waiting_bytes = 0 if pushes is None else pushes.waiting_bytes
        return self._transport.get_write_buffer_size() + waiting_bytes

    @property
    def is_lost(self) -> bool:
        """Whether there is no client any more."""
        return self._transport is None

    def count_request(self, slot: ReplySlot, size_bytes: int) -> None:
        """Count bytes of earlier reads among those that are executed until a slot is complete."""
        slot.request_bytes += size_bytes
        self._unanswered_bytes += size_bytes

    def when_first(self, action: Callable[[], None]) -> None:
        """Call `action` once the commands before the present one are answered."""
        raise NotImplementedError

    # -- permissions that change

    def may_listen(self) -> bool:
        """See `ClientConnection`."""
        return may_listen(self)

    def refuse_if_revoked(self, command: list[bytes], attempt: Replies) -> bool:
        """See `CommandSource`."""
        forbidden = recheck(self, command)
        if forbidden is not None:
            self.call_later(0.0, partial(deliver, [attempt], [0], [f"-NOPERM {forbidden.text}"]))
        return forbidden is not None

    # -- a client that does not read

    def pause_writing(self) -> None:
        """Let replies wait: the output buffer is full. Called by the loop."""
        if self.never_logged_in and self._transport is not None:
            self._transport.abort()
            return
        self._unread = UnreadReplies(self.front_end.limits.write_buffer_bytes_max)
        for slot in self._slots:
            if not slot.waiting:
                self._count_unread(slot)
        if self._watch is not None and not self._is_half_closed:
            self._watch.watch_for_stall()

    def resume_writing(self) -> None:
        """Send replies again: the client has read most of the buffer. Called by the loop."""
        self._unread = None
        self._commands_max = self.front_end.limits.unanswered_commands_max
        if self._watch is not None and not self._is_half_closed:
            self._watch.watch_for_idleness()
        self._schedule_flush()
        self._resume_reading()

    def refuse_requests(self) -> None:
        """Read requests again, but execute none: more replies than allowed wait for the client.

        So the client can finish sending, and then reads why its requests were refused. If too many
        refusals wait as well, the connection is aborted.
        """
        if self.is_held or self._held_data:
            return  # commands that were read before come first
        unread, transport = self._unread, self._transport
        assert unread is not None
        assert transport is not None
        if unread.is_refusing:
            self._report("it sends requests and reads no replies")
            transport.abort()
            return
        if not unread.is_full and self.unanswered_commands <= self._commands_max // 2:
            return  # reading resumes when its requests are executed, whether it reads or not
        unread.is_refusing = True
        self._commands_max += self.unanswered_commands
        self.is_reading_paused = False
        transport.resume_reading()

    def _count_unread(self, slot: ReplySlot) -> None:
        """Count the replies of a complete slot that cannot be sent now; pause or resume reading."""
        assert self._unread is not None
        self._unread.add(slot)
        if self._unread.is_full:
            self._pause_reading()
        elif self.is_reading_paused:
            self._resume_reading()

    # -- pushes

    def push(self, data: bytes) -> None:
        """Send encoded bytes that answer no command, in the order of the calls."""
        if self._transport is None or self._is_closing:
            return
        self._push_queue().add(data)
        self.check_pushes()
        if not self._is_push_scheduled and self._unread is None:
            self._is_push_scheduled = True
            self.front_end.schedule_push(self)

    def flush_pushes(self) -> None:
        """Send what was pushed. Called once for each `schedule_push`."""
        self._is_push_scheduled = False
        self.flush_replies()

    def limits_changed(self) -> None:
        """Apply a new idle timeout."""
        if self._watch is not None:
            self._watch.limits_changed()

    def pause_commands(self) -> None:
        """Execute the commands behind the present one later, as if they came in another read."""
        slot = self.own_slot()
        if slot is self._slots[-1] and len(slot.replies) > self.current_position + 1:
            self.hold()
            self.call_later(0.0, self.release)

    def hold_pushes(self) -> None:
        """Send no later push before the reply of the present command."""
        # In a transaction the slot of its command is not the one that is sent.
        self._push_queue().wait_for(self._slots[-1])

    def check_pushes(self) -> None:
        """Cut the client off if it is too slow for its subscriptions."""
        pushes, transport = self._pushes, self._transport
        if pushes is None or transport is None or self._is_closing:
            return
        unsent_bytes = pushes.waiting_bytes + transport.get_write_buffer_size()
        if not pushes.is_much(unsent_bytes):
            return
        if pushes.is_too_slow(unsent_bytes):
            # Nothing is written between here and `connection_lost`.
            self._is_closing = True
            self._pushes = None
            self._drop_slots()
            self.front_end.clients.subscribers_cut_total += 1
            self._report("it is too slow for its subscriptions")
            transport.abort()
        elif not pushes.is_watched:
            pushes.is_watched = True
            self.call_later(SLOW_SECONDS_MAX, self._check_slow)

    def _drop_slots(self) -> None:
        """Forget all replies that were not sent."""
        while self._slots:
            self._drop_replies(self._slots.pop())

    def _drop_replies(self, slot: ReplySlot) -> None:
        """Free the long replies of a slot incrementally: no client reads them."""
        long = [reply for reply in slot.replies if isinstance(reply, LongResult)]
        if long:
            slot.replies[:] = [
                None if isinstance(each, LongResult) else each for each in slot.replies
            ]
            self.front_end.slices.lazy_free(long)

    def _check_slow(self) -> None:
        if self._pushes is not None:
            self._pushes.is_watched = False
            self.check_pushes()

    def _push_queue(self) -> PushQueue:
        pushes = self._pushes
        if pushes is None:
            pushes = self._pushes = PushQueue(self.front_end.limits.subscriber_bytes_max)
        return pushes

    # -- reading

    def _pause_reading(self) -> None:
        # A closing connection goes on reading and discards the input, so that the client can read.
        if not (self.is_reading_paused or self._is_closing) and self._transport is not None:
            self.is_reading_paused = True
            self._transport.pause_reading()

    def _resume_reading(self, part: int = 2) -> None:
        """Resume reading if the unanswered requests are below the limits divided by `part`."""
        if (
            self.is_reading_paused
            and not self.is_login_delayed
            and not self.is_held
            and not self._held_data
            and self.unanswered_commands <= self._commands_max // part
            and self._unanswered_bytes <= self._bytes_max // part
            and not (self._unread is not None and self._unread.is_full)
        ):
            self._resume_transport()

    def _resume_transport(self) -> None:
        transport = self._transport
        if self.is_reading_paused and transport is not None and not transport.is_closing():
            self.is_reading_paused = False
            transport.resume_reading()

    # -- moving to another shard

    def leave(self, send_away: Callable[[ClientConnection], bool]) -> bool:
        """Try once to move the connection, when its requests are answered.

        `send_away` passes the socket on and returns True, or returns False to keep it here. Unread
        requests stay in the socket. Returns whether an attempt has begun now.
        """
        if self._send_away is not None or self._is_bound():
            return False
        self._send_away = send_away
        if not self._slots:
            self._prepare_to_leave()
        return self._send_away is not None

    def _is_bound(self) -> bool:
        """Tell whether it has lasting state that only this shard can keep."""
        return (
            self.answers_for_shard
            or self.must_log_in
            or self.subscriptions is not None
            or self.tracking is not None
            or self._pushes is not None
            or self in self.front_end.clients.watch.monitors
        )

    def _may_leave(self) -> bool:
        transport = self._transport
        if transport is None or transport.is_closing() or self._is_closing or self._is_eof_received:
            return False
        if self.is_held or self._held_data or self.is_login_delayed or self._unread is not None:
            return False
        return self.queued is None and not (self.watched or self.silent_count or self._is_bound())

    def _prepare_to_leave(self) -> None:
        """Stop reading until all is answered: a client that pipelines may never pause by itself."""
        if not self._may_leave():
            self._send_away = None
            self._resume_reading()
            return
        self._pause_reading()
        if not self._slots:
            assert self._loop is not None
            self._loop.call_soon(self._leave_now)  # the loop writes the last replies before

    def _leave_now(self) -> None:
        send_away, self._send_away = self._send_away, None
        is_free = self._may_leave() and not (self._slots or self.write_buffer_bytes)
        if send_away is not None and is_free and send_away(self):
            assert self._transport is not None
            self._is_closing = True
            self._transport.abort()  # closes this descriptor only
        else:
            self._resume_reading()

    # -- the end

    def call_later(self, seconds: float, action: Callable[[], None]) -> None:
        """Call `action` after a time, on the loop of this connection."""
        assert self._loop is not None, "commands come when the connection is made"
        self._loop.call_later(seconds, action)

    def quit(self) -> None:
        """Take no further request and close behind the current reply (QUIT)."""
        self._is_closing = True

    def close_after_replies(self) -> None:
        """Take no further request, answer those that were taken, then close (a draining server).

        A blocked command gets a reply only if it is taking something at this moment.
        """
        self._is_closing = True
        self._closes_when_answered = True
        self._resume_transport()
        if self.blocked is not None:
            self.blocked.stop(self._drop_blocked)
        elif not self._slots and self._transport is not None:
            self._close()

    def _drop_blocked(self) -> None:
        """Close without a reply to the blocked command, which has the last slot to itself."""
        self._give_up_waiting()
        if self._slots:
            self.unanswered_commands -= len(self._slots.pop().replies)
        self.close_after_replies()

    def _give_up_waiting(self) -> None:
        """Abandon the blocked command, if there is one."""
        raise NotImplementedError

    def _close(self) -> None:
        """End the connection so that the client gets to read the last replies.

        A socket that is closed with unread input resets the connection, and the peer's kernel may
        then throw away the very reply that says why. So only the sending half is shut, and input
        is discarded until the client closes, or makes no progress for a while.
        """
        transport, watch = self._transport, self._watch
        assert transport is not None
        assert watch is not None
        self._pushes = None
        if self._is_half_closed or transport.is_closing():
            return
        if not transport.can_write_eof():
            transport.close()
            return
        if self._is_eof_received:
            transport.close()  # no input is left, and the client's end is not reported again
        else:
            transport.write_eof()
            self._resume_transport()
        self._is_half_closed = True
        watch.watch_for_end()

    # -- the front end

    def _schedule_flush(self) -> None:
        if not self._is_flush_scheduled and self._transport is not None:
            self._is_flush_scheduled = True
            self.front_end.schedule_flush(self)

    def _report(self, reason: str) -> None:
        self.front_end.report(self, reason)
