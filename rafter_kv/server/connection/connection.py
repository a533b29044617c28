"""One client's connection: it turns events of the loop and of commands into changes of its state.

`ConnectionState` is the state machine. `RequestParser` makes commands of bytes, `CommandDispatcher`
executes them, `ReplyQueue` puts their results in order, and `FlowControl` has the socket.

`RespConnection` owns these parts, the input that is not parsed yet, and a blocking command's hold
and timer. Its stage changes only by `ConnectionState.process`. Invariants:

- Input is executed in the order of its arrival. While the connection is held, new bytes stay
  unparsed, and a protocol error waits behind the commands before it.
- At most one command blocks. If it is abandoned, the commands behind it never run.
- A connection that drains is closed only when its replies are written. If a client closes it, the
  commands that it had sent are still executed, unless it never logged in.
- It moves to another shard only between requests, with nothing unanswered or unsent.
"""

from __future__ import annotations

import asyncio
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Final, cast

from mypy_extensions import mypyc_attr

from rafter_core.features import FEATURE_LEVEL, TRANSACTIONS_LEVEL
from rafter_core.sessions.completion import deliver
from rafter_kv.resp.request_parser import RequestParser
from rafter_kv.resp.slow_parser import ParserLimits, ProtocolError
from rafter_kv.server.commands.authentication import user_without_login
from rafter_kv.server.commands.permissions import may_listen, recheck
from rafter_kv.server.connection.client_watch import ClientWatch
from rafter_kv.server.connection.dispatcher import CommandDispatcher
from rafter_kv.server.connection.endpoints import address, file_number
from rafter_kv.server.connection.execution import execute_alone, execute_queued
from rafter_kv.server.connection.flow_control import FlowControl
from rafter_kv.server.connection.gone_client import GoneClient
from rafter_kv.server.connection.queueing import queue_commands
from rafter_kv.server.connection.refusals import (
    refuse_large_requests,
    refuse_long_keys,
)
from rafter_kv.server.connection.reply_queue import COMMAND_BYTES, ReplyQueue, free_replies
from rafter_kv.server.connection.routes import (
    ROUTES,
    find_route_before_login,
    find_route_while_subscribed,
)
from rafter_kv.server.connection.shown_commands import show_commands, show_waiting
from rafter_kv.server.dispatch.relayed_groups import OtherDatabase
from rafter_kv.server.front_end.client_memory import OVER_QUOTA, WINDOW_BYTES
from rafter_kv.server.front_end.connection_state import (
    Client,
    ConnectionHold,
    Event,
    HoldReason,
    Login,
    Stage,
)
from rafter_kv.server.front_end.front_end import SLOW_SECONDS_MAX, ClientConnection
from rafter_kv.server.front_end.in_flight.reply_slot import Replies, ReplySlot
from rafter_kv.server.transactions.watching import watch_keys

if TYPE_CHECKING:
    from collections.abc import Callable

    from rafter_core.slices import Work
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.acl.user import User
    from rafter_kv.server.front_end.front_end import FrontEnd
    from rafter_kv.server.front_end.in_flight.key_waiter import KeyWaiter

_CHUNK_BYTES: Final = 8 * 1024
"""A longer read is parsed in chunks, and the event loop runs in between."""
_BYTES_BEFORE_LOGIN_MAX: Final = 16 * 1024
"""Limit of an incomplete request, and of unread replies, before the first login."""
_UNMEASURED_BYTES_MAX: Final = 32 * 1024
"""The memory of a connection is measured after this much traffic, and an eighth of its size."""
_WATCHED_KEY_BYTES: Final = 256


@mypyc_attr(allow_interpreted_subclasses=True)
class RespConnection(ClientConnection):
    """The asyncio protocol of one client connection.

    It does not inherit from `asyncio.Protocol`, which would make the compiled class slow.
    """

    __slots__ = (
        "_block_hold",
        "_block_timer",
        "_clients",
        "_dispatcher",
        "_flow",
        "_held_error",
        "_is_flush_scheduled",
        "_is_push_scheduled",
        "_is_resuming",
        "_key_bytes_max",
        "_loop",
        "_parsed_bytes",
        "_parser",
        "_replies",
        "_send_away",
        "_unmeasured_bytes",
        "_watched_bytes",
        "_written_bytes",
        "restore",
    )

    def __init__(self, front_end: FrontEnd, answers_for_shard: bool = False) -> None:
        super().__init__(front_end, answers_for_shard)
        limits = front_end.limits
        self._parser = RequestParser(
            ParserLimits(
                limits.bulk_bytes_max,
                limits.value_bytes_max,
                limits.query_buffer_bytes_max,
                limits.fits,
            )
        )
        self._clients = front_end.clients
        self._replies = ReplyQueue(front_end)
        self._flow = FlowControl(self.state, self._replies, limits)
        self._dispatcher = CommandDispatcher(
            self._replies, self._flow, self._clients.statistics, front_end.messages.turns
        )
        self._unmeasured_bytes = self._watched_bytes = 0
        self._parsed_bytes = self._written_bytes = 0
        self._loop: asyncio.AbstractEventLoop | None = None
        self._key_bytes_max = limits.key_bytes_max
        self.is_checked = front_end.feature_level < FEATURE_LEVEL
        self._held_error: str | None = None  # a protocol error after the held commands
        self._is_resuming = False  # held input is being dispatched further up the stack
        self._is_flush_scheduled = self._is_push_scheduled = False
        self._block_hold: ConnectionHold | None = None
        self._block_timer: asyncio.TimerHandle | None = None
        self._send_away: Callable[[ClientConnection], bool] | None = None
        self.restore: Callable[[RespConnection], None] | None = None
        """Restore and register a connection that migrated from another shard."""

    @property
    def retained_bytes(self) -> int:
        return self._parser.retained_bytes

    @property
    def write_buffer_bytes(self) -> int:
        return self._flow.unsent_bytes

    @property
    def unanswered_commands(self) -> int:
        return self._replies.commands

    @property
    def is_reading_paused(self) -> bool:
        return self._flow.is_paused

    # Memory -----------------------------------------------------------------------------------

    @property
    def moved_bytes(self) -> int:
        flow = self._flow
        watch = flow.open_watch
        taken_bytes = (
            self._written_bytes if watch is None else watch.taken_bytes(self._written_bytes)
        )
        return self._parsed_bytes + len(flow.unparsed) + taken_bytes

    @property
    def waits_for_server(self) -> bool:
        flow, watch = self._flow, self._flow.open_watch
        if flow.lacks_memory and self._must_send():
            return watch is not None and watch.has_unread_input()
        return not flow.is_blocked and self._has_work() and self.blocked is None

    @property
    def is_behind(self) -> bool:
        return self._flow.is_behind

    def _must_send(self) -> bool:
        """Return whether its backlog cannot shrink unless the client sends more."""
        return self._flow.is_buffering or not (self._flow.is_blocked or self._has_work())

    def _has_work(self) -> bool:
        return len(self._replies.slots) > 0 or self._flow.has_backlog

    def measure_memory(self) -> tuple[int, int, int]:
        flow, replies, dispatcher = self._flow, self._replies, self._dispatcher
        if not self.watched:
            self._watched_bytes = 0
        return (
            self._parser.retained_bytes
            + len(flow.unparsed)
            + dispatcher.held_bytes
            + COMMAND_BYTES * (len(dispatcher.held) + replies.commands)
            + (0 if self.queued is None else self.queued.size_bytes)
            + replies.request_bytes
            + self.expected_bytes
            + replies.reply_bytes
            + flow.buffered_bytes,
            0 if replies.pushes is None else replies.pushes.count(),
            self._watched_bytes
            + (0 if self.subscriptions is None else self.subscriptions.size_bytes)
            + (0 if self.tracking is None else self.tracking.prefix_bytes),
        )

    def regulate(self) -> None:
        """See `MemoryHolder`. Only a client that must send more to shrink may overdraw."""
        flow, memory, lacked = self._flow, self._clients.memory, self._flow.lacks_memory
        is_large = self.counted_bytes > WINDOW_BYTES
        is_short = is_large and memory.free_bytes <= 0
        flow.restrain(is_short, self.subscriptions is not None)
        must_send = is_large and self._must_send()
        flow.lacks_memory = not memory.admits(self, 0) if must_send else is_short
        if flow.lacks_memory:
            flow.pause()
        elif lacked:
            flow.resume_if_free(part=1)
        if HoldReason.WINDOW in self.state.holds and flow.may_dispatch:
            self._event_loop().call_soon(self._dispatcher.use_window)

    def cut_off(self, reason: str) -> None:
        self.quit()
        self._replies.drop()
        self.front_end.report(self, reason)
        self._flow.abort()

    def _note_change(self, size_bytes: int) -> None:
        """Measure the memory now, or on the next poll if it has changed only a little."""
        self._unmeasured_bytes += size_bytes
        is_due = self._unmeasured_bytes > _UNMEASURED_BYTES_MAX + (self.counted_bytes >> 3)
        if is_due and not self._is_resuming and self._flow.transport is not None:
            self._unmeasured_bytes = 0
            self._clients.memory.measure(self)
        elif is_due or self.counted_bytes or self.standing_bytes:
            self._clients.memory.watch(self)

    # Events of the loop -----------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Enter the registry, or refuse the client if there are too many."""
        front_end = self.front_end
        self._loop = asyncio.get_running_loop()
        stream = cast("asyncio.Transport", transport)
        self._flow.transport = stream
        self.connected_seconds = self.last_seconds = monotonic()
        self.file_number = file_number(stream)
        self.local_address = address(stream.get_extra_info("sockname"))
        self.peer_address = address(stream.get_extra_info("peername")) or self.local_address
        stream.set_write_buffer_limits(high=front_end.limits.write_buffer_bytes_max)
        if self.restore is not None:
            self._flow.watch = ClientWatch(self, stream, self._loop)
            self.state.process(Event.LOG_IN)
            self.restore(self)
            return
        self.client_id = front_end.next_client_id()
        if not self._clients.add(self.client_id, self):
            # Closed at once, without `watch_for_end`: refused connections must not add up.
            self.quit()
            stream.write(b"-ERR max number of clients reached\r\n")
            stream.close()
            return
        self._flow.watch = ClientWatch(self, stream, self._loop)
        user = user_without_login(front_end)
        if user is not None:
            self.state.process(Event.LOG_IN)
            self.user = user
            self.is_checked |= user.is_restricted
        else:
            self.choose_commands()
            stream.set_write_buffer_limits(high=_BYTES_BEFORE_LOGIN_MAX)

    def connection_lost(self, error: Exception | None) -> None:
        """Leave the registry; if the client has closed, execute its remaining commands first."""
        state, flow = self.state, self._flow
        self._abandon_blocked()
        is_by_client = state.client is Client.FINISHED or error is not None
        has_commands = self._dispatcher.has_waiting or (state.is_open and flow.has_backlog)
        flow.detach()
        if is_by_client and has_commands and not state.is_stranger:
            state.process(Event.CLIENT_LOST)
            flow.transport = GoneClient(self.connection_lost)
            self.resume_writing()
            self._read_on()
            return
        state.process(Event.CLOSE)
        self._dispatcher.close()
        self._replies.drop()
        self._clients.remove(self.client_id)
        if self.subscriptions is not None:
            self.front_end.messages.forget(self)
        if self.tracking is not None:
            self.front_end.tracked_keys.end(self.client_id, self)

    def data_received(self, data: bytes) -> None:
        """Execute the commands that `data` completes."""
        state, flow, parser, clients = self.state, self._flow, self._parser, self._clients
        if state.stage is not Stage.OPEN:
            return
        if len(data) > _CHUNK_BYTES or flow.has_backlog:
            self._keep_input(data)
            return
        is_resumed = parser.is_mid_request
        request_bytes = len(data) + (parser.retained_bytes if is_resumed else 0)
        error = None
        try:
            commands = parser.feed(data)
        except ProtocolError as caught:
            commands, error = caught.commands, caught.text
        clients.request_bytes_total += len(data)
        clients.statistics.reads += 1
        if commands:
            clients.commands_total += len(commands)
            if max(len(data), parser.resumed_bytes if is_resumed else 0) > self._key_bytes_max:
                refuse_long_keys(commands, self._key_bytes_max)
            refuse_large_requests(commands, request_bytes, self.front_end)
            if self.queued is not None:
                queue_commands(self, commands, 0)
            if self.is_checked:
                self._dispatcher.dispatch_checked(self, commands, request_bytes)
            else:
                self._dispatcher.dispatch(self, commands, request_bytes)
        else:
            self.last_seconds = monotonic()
        if error is not None and state.is_open:
            clients.protocol_errors_total += 1
            if state.is_held:
                self._held_error = error
            else:
                self._answer_and_close(error)
        if state.is_stranger:
            self._restrain_before_login()
        self._parsed_bytes += len(data)
        self._note_change(len(data) + COMMAND_BYTES * len(commands))
        flow.pause_if_full()

    def eof_received(self) -> bool:
        """Keep a half-closed connection until its requests are answered."""
        state = self.state
        state.process(Event.END_OF_INPUT)
        if self.blocked is not None:
            # Do not wait for `connection_lost`: elements popped until then would be lost.
            self._abandon_blocked()
            return False
        if self._flow.has_backlog and state.is_open:
            return True
        state.process(Event.DRAIN)
        return bool(self._replies.slots)

    def pause_writing(self) -> None:
        """Let replies wait: the write buffer is full."""
        if self.state.is_stranger:
            self._flow.abort()
        else:
            self._flow.writing_paused()

    def resume_writing(self) -> None:
        """Send replies again: the client has read most of the buffer."""
        self._schedule_flush()
        self._flow.writing_resumed()

    # Input that waits -------------------------------------------------------------------------

    def hold(self, reason: HoldReason) -> ConnectionHold:
        if self.state.is_stranger:
            self._flow.pause()  # others mostly send nothing before the reply: see `_keep_input`
        return ConnectionHold(self.state, reason, self._resume)

    def pause_commands(self) -> None:
        slot = self.own_slot()
        if slot is self._replies.slots[-1] and len(slot.replies) > self.current_position + 1:
            self.call_later(0.0, self.hold(HoldReason.TURN).end)

    def when_first(self, action: Callable[[], None]) -> None:
        slots = self._replies.slots  # a lost connection has none
        self._dispatcher.when_answered(action, slots[-1] if slots else None)

    def _resume(self) -> None:
        """Dispatch the input that has waited for the holds."""
        state, dispatcher = self.state, self._dispatcher
        if state.stage is Stage.CLOSED or state.stage is Stage.HALF_CLOSED or self._is_resuming:
            return
        commands, dispatcher.held = dispatcher.held, []
        if commands:
            self._is_resuming = True
            held_bytes, dispatcher.held_bytes = dispatcher.held_bytes, 0
            dispatcher.dispatch_checked(self, commands, held_bytes)
            self._is_resuming = False
        if not state.is_held and self._held_error is not None:
            self._answer_and_close(self._held_error)
        elif self._flow.unparsed and not state.is_held:
            self.front_end.slices.begin(self._parse_chunks())
        else:
            self._read_on()

    def _keep_input(self, data: bytes) -> None:
        """Parse a long read in chunks, since it may hold thousands of commands."""
        flow = self._flow
        is_begun = flow.has_backlog
        flow.unparsed += data
        self._note_change(len(data))
        if not flow.may_buffer and (self.blocked is None or len(flow.unparsed) > _CHUNK_BYTES):
            flow.pause()
        if not is_begun:
            self.front_end.slices.begin(self._parse_chunks())

    def _parse_chunks(self) -> Work:
        state, flow = self.state, self._flow
        while flow.unparsed and state.is_open and not state.is_held:
            # Nothing is unparsed meanwhile, or the chunk would be kept again.
            data, flow.unparsed = flow.unparsed, bytearray()
            chunk = bytes(memoryview(data)[: _chunk_length(data)])
            whole_bytes = self._parser.retained_bytes + len(chunk)
            self._is_resuming = True
            self.data_received(chunk)
            self._is_resuming = False
            del data[: len(chunk)]  # a bytearray only moves its start, until half of it is gone
            flow.unparsed = data
            self._note_change(0)
            if state.login is Login.DELAYED and data:
                self.close_after_replies()  # as for commands in the same chunk
            # Each command and each argument has a line. A chunk within a long value is only kept.
            is_kept = self._parser.retained_bytes == whole_bytes
            yield 0 if is_kept else 2 * chunk.count(b"\n")
        if state.is_open:
            self._read_on()
        else:
            flow.unparsed = bytearray()
            flow.resume()

    def _read_on(self) -> None:
        """Resume reading, or close if the client has closed its half and nothing is left."""
        if self._flow.lacks_memory:
            self.regulate()  # it may have nothing left to do
        if self.state.client is Client.SENDING or self._flow.has_backlog:
            self._flow.resume_if_free(part=1)
        else:
            self.close_after_replies()

    # Blocking commands ------------------------------------------------------------------------

    def block(self, waiter: KeyWaiter, timeout_seconds: float | None) -> None:
        state = self.state
        assert self.blocked is None, "a command blocks while another does"
        show_waiting(self, self._replies.slots[-1])
        self.blocked, self._block_hold = waiter, self.hold(HoldReason.BLOCKING_COMMAND)
        if state.client is not Client.SENDING or not state.is_open:
            # The connection began to close while the command was held back.
            self.call_later(0.0, self.close_after_replies)
            return
        if len(self._flow.unparsed) <= _CHUNK_BYTES:
            self._flow.resume()  # to see the client go, also after commands that were held
        self.when_first(partial(self._begin_blocking, waiter, timeout_seconds))

    def end_block(self) -> None:
        hold = self._block_hold
        assert hold is not None, "a blocking command ends once"
        self._end_blocking()
        hold.end()

    def may_chain(self) -> bool:
        return self.tracking is None and not self._clients.pause.is_on

    def answer_held(self, results: list[Result]) -> None:
        self._dispatcher.answer_held(self, results)

    def refuse_if_revoked(self, command: list[bytes], attempt: Replies) -> bool:
        forbidden = recheck(self, command)
        if forbidden is not None:
            self.call_later(0.0, partial(deliver, [attempt], [0], [f"-NOPERM {forbidden.text}"]))
        return forbidden is not None

    def _begin_blocking(self, waiter: KeyWaiter, timeout_seconds: float | None) -> None:
        if timeout_seconds is not None:
            self._block_timer = self._event_loop().call_later(timeout_seconds, waiter.expire)
        waiter.begin()

    def _end_blocking(self) -> None:
        self.blocked = self._block_hold = None
        self._dispatcher.cancel_action()
        if self._block_timer is not None:
            self._block_timer.cancel()
            self._block_timer = None

    def _abandon_blocked(self) -> None:
        """Give up a blocking command. Its hold stays, so the commands behind it never run."""
        waiter = self.blocked
        if waiter is not None:
            self.quit()
            self._end_blocking()
            waiter.abandon()

    def _drop_blocked(self) -> None:
        """Close without a reply to the blocked command, which has the last slot to itself."""
        self._abandon_blocked()
        if self._replies.slots:
            self._replies.commands -= len(self._replies.slots.pop().replies)
        self.close_after_replies()

    # Replies and pushes -----------------------------------------------------------------------

    def slot_completed(self, slot: ReplySlot) -> None:
        if self._dispatcher.reopens(self, slot):
            return
        replies, self.expected_bytes = self._replies, 0
        replies.count_completed(slot)
        if replies.slots and replies.slots[0] is slot and not self._flow.is_blocked:
            self._schedule_flush()
        else:
            show_commands(self, slot, monotonic())
            if self.state.stage is Stage.CLOSED:
                free_replies(slot, self.front_end.slices)
        self._note_change(slot.request_bytes + slot.held_bytes)
        self._dispatcher.advance()

    def slot_advanced(self, slot: ReplySlot) -> None:
        if slot in self._replies.slots:  # and not the slot of a MULTI
            self.expected_bytes = 0
            self._replies.count_incomplete(slot)
            self._note_change(slot.held_bytes)
            self._schedule_flush()

    def flush_replies(self) -> None:
        self._is_flush_scheduled = False
        flow, slots, pushes = self._flow, self._replies.slots, self._replies.pushes
        transport = flow.transport
        if transport is None or flow.is_blocked or not (slots or pushes is not None):
            return
        data = self._replies.encode(self)
        if data:
            transport.write(data)
            self._written_bytes += len(data)
        self._note_change(len(data))
        self._dispatcher.use_window()
        if self.state.stage is Stage.DRAINING and not slots:
            flow.close()
            return
        if self._replies.is_ready or (pushes is not None and pushes.is_ready):
            # Before the next write, the transport may call `pause_writing`.
            self._event_loop().call_soon(self._schedule_flush)
        if self._send_away is not None:
            self._prepare_to_leave()
        else:
            flow.resume_if_free()

    def _schedule_flush(self) -> None:
        if not self._is_flush_scheduled and self._flow.transport is not None:
            self._is_flush_scheduled = True
            self.front_end.schedule_flush(self)

    def push(self, data: bytes) -> None:
        if self.state.is_open:
            self._replies.push_queue().add(data)
            self.check_pushes()
            if self._flow.is_blocked:
                self._clients.memory.watch(self)
            elif not self._is_push_scheduled:
                self._is_push_scheduled = True
                self.front_end.schedule_push(self)

    def flush_pushes(self) -> None:
        self._is_push_scheduled = False
        self.flush_replies()

    def hold_pushes(self) -> None:
        """See `ClientConnection`. Within EXEC, the current slot is not the one that is sent."""
        if self._replies.slots:
            self._replies.push_queue().wait_for(self._replies.slots[-1])

    def check_pushes(self) -> None:
        pushes, unsent_bytes = self._replies.pushes, self._flow.unsent_bytes
        if pushes is None or not (self.state.is_open and pushes.is_much(unsent_bytes)):
            return
        if pushes.is_too_slow(unsent_bytes):
            self._clients.subscribers_cut_total += 1
            self.cut_off("it is too slow for its subscriptions")
        elif not pushes.is_watched:
            pushes.is_watched = True
            self.call_later(SLOW_SECONDS_MAX, self._check_slow)

    def _check_slow(self) -> None:
        if self._replies.pushes is not None:
            self._replies.pushes.is_watched = False
            self.check_pushes()

    def buffer_input(self, is_on: bool) -> None:
        if is_on != self._flow.is_buffering:
            self._flow.is_buffering = is_on
            self._clients.memory.measure(self)
            self._flow.resume_if_free()

    def close_if_stuck(self) -> None:
        if not (self._flow.may_buffer or self._flow.lacks_memory):
            self.cut_off("it sends requests and reads no replies")

    # Requests of commands ---------------------------------------------------------------------

    def select(self, database: int) -> None:
        self.database = database
        self.groups = OtherDatabase(self.front_end, database) if database else self.front_end

    def can_execute_alone(self) -> bool:
        return self.front_end.feature_level >= TRANSACTIONS_LEVEL

    def execute_alone(self, slot: ReplySlot, position: int, command: list[bytes]) -> None:
        execute_alone(self, command, slot, position)

    def watch_keys(self, keys: list[bytes]) -> Result:
        before, size_bytes = len(self.watched), _WATCHED_KEY_BYTES * len(keys) + sum(map(len, keys))
        if self._clients.memory.is_over_quota(self, size_bytes):
            self.watched[0, b""] = b"0"  # no leader gives this token, so EXEC fails
            return OVER_QUOTA
        result = watch_keys(self, keys)
        added_bytes = size_bytes * (len(self.watched) - before) // len(keys)
        self._watched_bytes = added_bytes + (self._watched_bytes if before else 0)
        return result

    def execute_queued(self) -> Result:
        """See `ClientConnection`. The queued commands count as unanswered requests meanwhile."""
        size_bytes = 0 if self.queued is None else self.queued.size_bytes
        self.own_slot().request_bytes += size_bytes
        self._replies.request_bytes += size_bytes
        return execute_queued(self, self._dispatcher.order)

    def call_later(self, seconds: float, action: Callable[[], None]) -> None:
        self._event_loop().call_later(seconds, action)

    def _event_loop(self) -> asyncio.AbstractEventLoop:
        assert self._loop is not None, "commands come when the connection is made"
        return self._loop

    def limits_changed(self) -> None:
        if self._flow.watch is not None:
            self._flow.watch.limits_changed()

    # Login ------------------------------------------------------------------------------------

    def require_login(self) -> None:
        self.state.process(Event.LOG_OUT)
        self.choose_commands()

    def accept_login(self, user: User) -> None:
        transport = self._flow.transport
        if self.state.is_stranger and transport is not None:
            transport.set_write_buffer_limits(high=self.front_end.limits.write_buffer_bytes_max)
        self.state.process(Event.LOG_IN)
        self.user = user
        if user.is_restricted:
            self.is_checked = True
            self.pause_commands()  # the later ones were not checked for this user
        self.choose_commands()

    def may_listen(self) -> bool:
        return may_listen(self)

    def choose_commands(self) -> None:
        if self.state.must_log_in:
            self._dispatcher.get_route = find_route_before_login
        elif self.protocol == 2 and self.is_subscribed:
            self._dispatcher.get_route = find_route_while_subscribed
        else:
            self._dispatcher.get_route = ROUTES.get

    def _restrain_before_login(self) -> None:
        if self.state.login is Login.DELAYED:
            self._flow.pause()
        elif self._parser.retained_bytes > _BYTES_BEFORE_LOGIN_MAX and self.state.is_open:
            self._answer_and_close("Protocol error: unauthenticated bulk length")

    # Moving to another shard ------------------------------------------------------------------

    def pin(self) -> bool:
        """See `ClientConnection`. A connection with a queue of pushes does not move."""
        if self.state.is_open:
            self._replies.push_queue()
        return self.state.is_open

    def leave(self, send_away: Callable[[ClientConnection], bool]) -> bool:
        """Try once to move the connection, when its requests are answered.

        `send_away` passes the socket on and returns True, or returns False to keep it here. Unread
        requests stay in the socket. Returns whether an attempt has begun now.
        """
        if self._send_away is not None or self._is_bound():
            return False
        self._send_away = send_away
        if not self._replies.slots:
            self._prepare_to_leave()
        return self._send_away is not None

    def _is_bound(self) -> bool:
        """Return whether it has lasting state that only this shard can keep."""
        return (
            self.answers_for_shard
            or self.state.must_log_in
            or self.subscriptions is not None
            or self.tracking is not None
            or self._replies.pushes is not None
            or self in self._clients.watch.monitors
        )

    def _may_leave(self) -> bool:
        state, flow = self.state, self._flow
        if flow.transport is None or flow.transport.is_closing() or flow.is_blocked:
            return False
        if not state.is_open or state.client is not Client.SENDING or flow.has_backlog:
            return False
        has_session = self.queued is not None or bool(self.watched or self.silent_count)
        return not (has_session or self._parser.is_mid_request or self._is_bound())

    def _prepare_to_leave(self) -> None:
        """Stop reading until all is answered: a client that pipelines may never pause by itself."""
        if not self._may_leave():
            self._send_away = None
            self._flow.resume_if_free()
            return
        self._flow.pause()
        if not self._replies.slots:
            self._event_loop().call_soon(self._leave_now)  # the loop writes the last replies before

    def _leave_now(self) -> None:
        send_away, self._send_away = self._send_away, None
        is_free = self._may_leave() and not (self._replies.slots or self._flow.unsent_bytes)
        if send_away is not None and is_free and send_away(self):
            self.quit()
            self._flow.abort()  # closes this descriptor only
        else:
            self._flow.resume_if_free()

    # Closing ----------------------------------------------------------------------------------

    def close_after_replies(self) -> None:
        """See `ClientConnection`. A blocked command gets a reply only if it is taking something."""
        self.state.process(Event.DRAIN)
        self._flow.resume()
        if self.blocked is not None:
            self.blocked.stop(self._drop_blocked)
        elif not self._replies.slots:
            self._flow.close()

    def _answer_and_close(self, error: str) -> None:
        self.quit()
        slot = self._replies.begin_slot(self, [[]], 0)
        slot.replies[0], slot.is_last = f"-ERR {error}", True
        self._replies.end_slot(slot, 1, 1)


def _chunk_length(data: bytearray) -> int:
    """Return the end of a chunk of a long read, preferably at a request boundary.

    A request that is cut is left to the slow parser.
    """
    if len(data) <= _CHUNK_BYTES:
        return len(data)
    at = data.rfind(b"\r\n*", _CHUNK_BYTES // 2, _CHUNK_BYTES + 1)
    return _CHUNK_BYTES if at < 0 else at + 2
