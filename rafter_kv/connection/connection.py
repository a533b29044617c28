"""One client's connection: bytes to commands, commands to groups, results to replies in order.

Commands of one read chunk share a `ReplySlot`. Replies go out when the oldest slot is complete,
together with all complete slots behind it, in one write. Nothing here blocks: groups put their
results into the slot, and a client that does not read its replies pauses the reading of requests.
"""

from __future__ import annotations

import asyncio
from binascii import crc_hqx
from time import monotonic
from typing import TYPE_CHECKING, Final, cast

from mypy_extensions import mypyc_attr

from rafter_core.sessions.completion import deliver
from rafter_kv.connection.client_watch import ClientWatch
from rafter_kv.connection.command_order import CommandOrder, has_outage, is_ordered
from rafter_kv.connection.deferred_messages import DeferredMessages, follows_others
from rafter_kv.connection.endpoints import address, file_number
from rafter_kv.connection.execution import Execution, execute_queued, run_handler
from rafter_kv.connection.flow_control import FlowControl
from rafter_kv.connection.gone_client import GoneClient
from rafter_kv.connection.queueing import queue_commands
from rafter_kv.connection.refusals import (
    answer_unroutable,
    refuse_above_level,
    refuse_forbidden,
    refuse_long_keys,
    refuse_unread,
    take_paused,
)
from rafter_kv.connection.routes import (
    ROUTES,
    Route,
    counted_name,
    find_route,
    find_route_before_login,
    find_route_while_subscribed,
)
from rafter_kv.connection.sampled_commands import note_keys, sample_command
from rafter_kv.connection.script_pipelines import submit_scripts
from rafter_kv.connection.shown_commands import show_commands, show_waiting
from rafter_kv.connection.slot_rules import is_barrier, needs_own_slot, refuse_writes
from rafter_kv.connection.tracked_commands import track
from rafter_kv.data_commands.scripts import RUNNING_SCRIPTS
from rafter_kv.dispatch.other_database import OtherDatabase
from rafter_kv.dispatch.splitter import ARGUMENTS_PER_PART_MAX, scatter, submit_by_keys, submit_run
from rafter_kv.front_end.front_end import silent_slot
from rafter_kv.front_end.reply_slot import PENDING, ReplySlot
from rafter_kv.machine.effects import MESSAGES
from rafter_kv.resp.reply_encoding import CHUNK_BYTES, ERRORS, encode_into
from rafter_kv.resp.request_parser import RequestParser
from rafter_kv.resp.slow_parser import ParserLimits, ProtocolError
from rafter_kv.results import CROSS_SLOT, wrong_arity
from rafter_kv.script_requests import EFFECTS_LEVEL
from rafter_kv.server_commands.authentication import user_without_login
from rafter_kv.server_commands.transactions import TRANSACTIONS_LEVEL
from rafter_kv.slots import SLOT_COUNT, slot_of
from rafter_kv.transactions.watching import watch_keys
from rafter_kv.version import FEATURE_LEVEL

if TYPE_CHECKING:
    from collections.abc import Callable

    from rafter_core.slices import Work
    from rafter_kv.command_spec import CommandSpec
    from rafter_kv.front_end.front_end import FrontEnd
    from rafter_kv.front_end.key_waiter import KeyWaiter
    from rafter_kv.front_end.user import User
    from rafter_kv.results import Result

_CHUNK_BYTES: Final = 8 * 1024
"""A longer read is parsed in chunks, and the event loop runs in between."""
_LEVEL_POLL_SECONDS: Final = 0.02
_LEVEL_POLLS_MAX: Final = 250
"""A client waits for a higher feature level for five seconds in all."""
SLOT_MASK: Final = SLOT_COUNT - 1
_BYTES_BEFORE_LOGIN_MAX: Final = 16 * 1024
"""Limit of an incomplete request, and of unread replies, before the first login."""


@mypyc_attr(allow_interpreted_subclasses=True)
class RespConnection(FlowControl):
    """The protocol object of one accepted client.

    Hand a factory of these to `loop.create_server`: they do what `asyncio.Protocol` says, but do
    not inherit from it, which would make the compiled ones slow.
    """

    __slots__ = (
        "_block_seconds",
        "_block_timer",
        "_get_route",
        "_held_commands",
        "_held_error",
        "_is_at_barrier",
        "_is_going_on",
        "_key_bytes_max",
        "_level_polls",
        "_messages",
        "_order",
        "_parser",
        "_statistics",
        "_turn",
        "restore",
    )

    def __init__(self, front_end: FrontEnd, answers_for_shard: bool = False) -> None:
        super().__init__(front_end, answers_for_shard)
        limits = front_end.limits
        self._parser = RequestParser(
            ParserLimits(
                limits.bulk_bytes_max, limits.value_bytes_max, limits.query_buffer_bytes_max
            )
        )
        self._key_bytes_max = limits.key_bytes_max
        self._statistics = front_end.clients.statistics
        self._get_route: Callable[[bytes], Route | None] = ROUTES.get
        self.is_checked = front_end.feature_level < FEATURE_LEVEL
        self._level_polls = 0
        self._held_commands: list[list[bytes]] = []  # commands that wait for `release`
        self._held_error: str | None = None
        self._is_going_on = False  # with what was held
        self._block_timer: asyncio.TimerHandle | None = None
        self._block_seconds: float | None = None
        # To be called when the commands before the present one are answered.
        self._turn: Callable[[], None] | None = None
        # While commands may go to several groups, and while a PUBLISH waits for earlier commands.
        self._order: CommandOrder | None = None
        self._messages: DeferredMessages | None = None
        self._is_at_barrier = False  # the first held command waits until all slots are answered
        self.restore: Callable[[RespConnection], None] | None = None
        """For a connection that comes from another shard: restores its state and registers it."""

    @property
    def retained_bytes(self) -> int:
        """Bytes of a request that has not arrived completely."""
        return self._parser.retained_bytes

    def pin(self) -> bool:
        """See `ClientConnection`. A connection with a queue of pushes does not move."""
        if self._is_closing:
            return False
        self._push_queue()
        return True

    def _may_leave(self) -> bool:
        return not self._parser.is_mid_request and super()._may_leave()

    # -- called by the loop

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Enter the registry, or refuse the client if there are too many."""
        front_end = self.front_end
        self._loop = asyncio.get_running_loop()
        stream = cast("asyncio.Transport", transport)
        self._transport = stream
        self.connected_seconds = self.last_seconds = monotonic()
        self.file_number = file_number(stream)
        self.local_address = address(stream.get_extra_info("sockname"))
        self.peer_address = address(stream.get_extra_info("peername")) or self.local_address
        stream.set_write_buffer_limits(high=front_end.limits.write_buffer_bytes_max)
        if self.restore is not None:
            self._watch = ClientWatch(self, stream, self._loop)
            self.restore(self)
            return
        self.client_id = front_end.next_client_id()
        if not front_end.clients.add(self.client_id, self):
            # Closed at once, without `watch_for_end`: refused connections must not add up.
            self._is_closing = True
            stream.write(b"-ERR max number of clients reached\r\n")
            stream.close()
            return
        self._watch = ClientWatch(self, stream, self._loop)
        user = user_without_login(front_end)
        if user is not None:
            self.user = user
            self.is_checked |= user.is_restricted
        else:
            self.require_login()
            self.never_logged_in = True
            stream.set_write_buffer_limits(high=_BYTES_BEFORE_LOGIN_MAX)

    def connection_lost(self, error: Exception | None) -> None:
        """Leave the registry; if the client has closed, execute its remaining commands first."""
        self._give_up_waiting()
        if (error is not None or self._is_eof_received) and self._has_commands_left():
            self._transport = GoneClient(self.connection_lost)
            self._is_eof_received = True
            self.resume_writing()
            if self._watch is not None:
                self._watch.end()
            self._read_on()
            return
        self._order = self._messages = None
        self._transport = None
        self._is_closing = True
        if self._watch is not None:
            self._watch.end()
            self._watch = None  # a cycle that has grown old is hardly ever collected
        self._turn = None
        self._drop_slots()
        self.front_end.clients.remove(self.client_id)
        if self.subscriptions is not None:
            self.front_end.messages.forget(self)
        if self.tracking is not None:
            self.front_end.tracked_keys.end(self.client_id, self)

    def _has_commands_left(self) -> bool:
        if self.never_logged_in or isinstance(self._transport, GoneClient):
            return False
        if self._messages is not None or (self._order is not None and not self._order.is_idle):
            return True
        return not self._is_closing and (self.is_held or bool(self._held_data))

    def data_received(self, data: bytes) -> None:
        """Execute the commands that `data` completes."""
        if self._is_closing:
            return
        if len(data) > _CHUNK_BYTES or self.is_held or self._held_data:
            self._hold_data(data)
            return
        parser = self._parser
        request_bytes = len(data)
        is_resumed = parser.is_mid_request
        if is_resumed:
            request_bytes += parser.retained_bytes
        error = None
        try:
            commands = parser.feed(data)
        except ProtocolError as caught:
            commands, error = caught.commands, caught.text
        registry = self.front_end.clients
        registry.request_bytes_total += len(data)
        self._statistics.reads += 1
        if commands:
            registry.commands_total += len(commands)
            if max(len(data), parser.resumed_bytes if is_resumed else 0) > self._key_bytes_max:
                refuse_long_keys(commands, self._key_bytes_max)
            if self._unread is not None and self._unread.is_refusing:
                refuse_unread(self, commands, self._unread.write_buffer_bytes_max)
            if self.queued is not None:
                queue_commands(self, commands, 0)
            self._unanswered_bytes += request_bytes
            if self.is_checked:
                self._dispatch_open(commands, request_bytes)
            else:
                self._dispatch(commands, request_bytes)
        else:
            self.last_seconds = monotonic()
        if error is not None and not self._is_closing:
            registry.protocol_errors_total += 1
            if self.is_held:
                self._held_error = error
            else:
                self._answer_and_close(f"-ERR {error}")
        if self.never_logged_in:
            self._restrain_before_login()
        if (
            self.unanswered_commands > self._commands_max
            or self._unanswered_bytes > self._bytes_max
        ):
            self._pause_reading()

    def eof_received(self) -> bool:
        """Keep a half-closed connection until its requests are answered."""
        self._is_eof_received = True
        if self.blocked is not None:
            # At once, as `connection_lost` comes later: what is taken until then would be lost.
            self._give_up_waiting()
            return False
        if (self.is_held or self._held_data) and not self._is_closing:
            return True
        self._is_closing = True
        self._closes_when_answered = True
        return bool(self._slots)

    # -- called by the front end

    def slot_completed(self, slot: ReplySlot) -> None:
        """Have the replies sent, if no older slot is waiting. Called by `ReplySlot.complete`."""
        order, messages = self._order, self._messages
        if order is not None and (self.is_held or not order.is_idle) and has_outage(slot.replies):
            refuse_writes(self, self._held_commands)
            order.refuse_waiting()
        if messages is not None and messages.reopens(slot):
            messages.send()
            return
        self._unanswered_bytes -= slot.request_bytes
        slots = self._slots
        if slots and slots[0] is slot:
            self._schedule_flush()
        else:
            show_commands(self, slot, monotonic())
            if self._transport is None:
                self._drop_replies(slot)
        if self._unread is not None:
            show_commands(self, slot, monotonic())
            self._count_unread(slot)
        if messages is not None:
            messages.send()
            if messages.is_idle and self._messages is messages:
                self._messages = None
        if order is not None:
            order.advance()
        if self._turn is not None:
            self._take_turn()
        elif self._is_at_barrier and not any(each.waiting for each in slots):
            self._is_at_barrier = False
            self.release()

    def flush_replies(self) -> None:
        """Send all replies whose turn has come, in one write. Called once per `schedule_flush`."""
        self._is_flush_scheduled = False
        transport = self._transport
        slots = self._slots
        pushes = self._pushes
        if transport is None or self._unread is not None or not (slots or pushes is not None):
            return
        parts: list[bytes] = []
        if pushes is not None and not (slots and slots[0].is_half_sent()):
            pushes.take(parts)
        statistics = self._statistics
        now_seconds = monotonic()
        budget_bytes = CHUNK_BYTES
        while slots and not slots[0].waiting and budget_bytes > 0:
            slot = slots[0]
            replies = slot.replies
            errors_before = ERRORS.total
            done, budget_bytes = encode_into(
                parts, replies, slot.replies_sent, slot.protocol, budget_bytes
            )
            if ERRORS.total != errors_before:
                slot.has_errors = True
            if done < len(replies):
                slot.sent_up_to(done)
                break
            slots.popleft()
            if pushes is not None:
                pushes.slot_sent(slot, parts)
            self.last_seconds = now_seconds  # waiting for a reply is not idle time
            if statistics.count(slot, now_seconds):
                show_commands(self, slot, now_seconds)
            self.unanswered_commands -= len(replies)
            if slot.is_last:
                self._closes_when_answered = True
                slots.clear()
        if parts:
            data = b"".join(parts)
            statistics.writes += 1
            statistics.reply_bytes += len(data)
            transport.write(data)
        self._after_write(pushes is not None and pushes.is_ready)

    def _after_write(self, has_pushes: bool) -> None:
        slots = self._slots
        if not slots:
            if self._closes_when_answered:
                self._close()
                return
        elif not slots[0].waiting:
            # Large values for another write are left. Before it, the transport may call
            # `pause_writing`.
            assert self._loop is not None
            self._loop.call_soon(self._schedule_flush)
        if has_pushes:
            assert self._loop is not None
            self._loop.call_soon(self._schedule_flush)
        if self._send_away is not None:
            self._prepare_to_leave()
        elif self.is_reading_paused:
            self._resume_reading()

    def select(self, database: int) -> None:
        """Execute the commands on keys from the next one on in another database."""
        self.database = database
        self.groups = OtherDatabase(self.front_end, database) if database else self.front_end

    def hold(self) -> None:
        """Execute no further command until `release`: a large command is being submitted."""
        self.is_held = True
        if self.never_logged_in:
            self._pause_reading()  # others mostly send nothing before the reply: see `_hold_data`

    def block(self, waiter: KeyWaiter, timeout_seconds: float | None) -> None:
        """Execute no further command until `release`, and see whether the client goes away.

        The wait begins when the commands before it are answered, so that it sees what they did.
        """
        show_waiting(self, self._slots[-1])
        self.is_held = True
        self.blocked = waiter
        self._block_seconds = timeout_seconds
        if (self._is_eof_received or self._is_closing) and self._transport is not None:
            # The connection began to close while the command was held back.
            self.call_later(0.0, self.close_after_replies)
            return
        if len(self._held_data) <= _CHUNK_BYTES:
            self._resume_transport()  # to see the client go, also after commands that were held
        self.when_first(self._begin_waiting)

    def when_first(self, action: Callable[[], None]) -> None:
        """Call `action` once the commands before the present one are answered.

        The connection must be held. If it is lost before, `action` is never called.
        """
        if self._transport is None:
            action()  # nobody waits for replies, nor sends further commands
            return
        self._turn = action
        self._take_turn()

    def can_execute_alone(self) -> bool:
        """See `CommandSource`."""
        return self.front_end.feature_level >= TRANSACTIONS_LEVEL

    def execute_alone(self, slot: ReplySlot, position: int, command: list[bytes]) -> None:
        """See `CommandSource`."""
        if self.can_execute_alone():
            Execution(self, [command], slot, position, is_alone=True).begin({})
            return
        deliver((slot,), (position,), (CROSS_SLOT,))
        if self.is_held:  # since the command is large
            self.release()

    def _take_turn(self) -> None:
        action, own_slot = self._turn, self._slots[-1]
        assert action is not None, "the caller has looked"
        if not any(slot.waiting and slot is not own_slot for slot in self._slots):
            self._turn = None
            action()

    def _begin_waiting(self) -> None:
        waiter = self.blocked
        assert waiter is not None, "`_end_waiting` says that no turn is awaited"
        if self._block_seconds is not None:
            assert self._loop is not None, "commands come when the connection is made"
            self._block_timer = self._loop.call_later(self._block_seconds, waiter.expire)
        waiter.begin()

    def _give_up_waiting(self) -> None:
        waiter = self.blocked
        if waiter is not None:
            self._is_closing = True
            self._end_waiting()
            waiter.abandon()

    def _end_waiting(self) -> None:
        self.blocked = None
        self._turn = None
        if self._block_timer is not None:
            self._block_timer.cancel()
            self._block_timer = None

    def release(self) -> None:
        """Go on with the commands and the data that have waited, in their order."""
        self._end_waiting()
        self.is_held = False
        if self._transport is None or self._is_going_on:
            return  # in the last case a command was submitted at once, and others come before data
        commands, self._held_commands = self._held_commands, []
        if commands:
            self._is_going_on = True
            self._dispatch_open(commands, 0)
            self._is_going_on = False
        if not self.is_held and self._held_error is not None:
            self._answer_and_close(f"-ERR {self._held_error}")
        elif self._held_data and not self.is_held:
            self.front_end.slices.begin(self._take_chunks())
        else:
            self._read_on()

    def _hold_data(self, data: bytes) -> None:
        """Take a long read in chunks, since it may hold thousands of commands."""
        is_begun = self.is_held or bool(self._held_data)
        self._held_data += data
        if self.blocked is None or len(self._held_data) > _CHUNK_BYTES:
            self._pause_reading()
        if not is_begun:
            self.front_end.slices.begin(self._take_chunks())

    def _take_chunks(self) -> Work:
        while self._held_data and not (self.is_held or self._is_closing):
            # Nothing is held while a chunk is taken, or it would be held again.
            data, self._held_data = self._held_data, bytearray()
            chunk = bytes(memoryview(data)[: _chunk_length(data)])
            whole_bytes = self._parser.retained_bytes + len(chunk)
            self._is_going_on = True
            self.data_received(chunk)
            self._is_going_on = False
            del data[: len(chunk)]  # a bytearray only moves its start, until half of it is gone
            self._held_data = data
            if self.is_login_delayed and self._held_data:
                self.close_after_replies()  # as for commands in the same chunk
            # Each command and each argument has a line. A chunk within a long value is only kept.
            is_kept = self._parser.retained_bytes == whole_bytes
            yield 0 if is_kept else 2 * chunk.count(b"\n")
        if self._is_closing:
            self._held_data = bytearray()
            self._resume_transport()
        else:
            self._read_on()

    def _read_on(self) -> None:
        """Resume reading, or close if the client has closed its half and nothing is held."""
        if self._is_eof_received and not (self.is_held or self._held_data):
            self.close_after_replies()
        else:
            self._resume_reading(part=1)

    # -- commands to groups

    def _dispatch_open(self, commands: list[list[bytes]], request_bytes: int) -> None:
        """Dispatch commands, but for those above the feature level of the cluster.

        These are refused. If the cluster is about to have the level, as when it has just started,
        the connection is held before the first of them, as often as _LEVEL_POLLS_MAX says. It is
        also held before the first command that CLIENT PAUSE keeps back.
        """
        pause = self.front_end.clients.pause
        lacks_level = self.front_end.feature_level < FEATURE_LEVEL
        self.is_checked = lacks_level or pause.is_on or self.user.is_restricted
        checked = refuse_forbidden(self, commands)
        after_login = commands[checked:]
        del commands[checked:]
        paused = take_paused(commands, pause) if pause.is_on else []
        waiting: list[list[bytes]] = []
        if lacks_level:
            may_wait = self._level_polls < _LEVEL_POLLS_MAX
            waiting = refuse_above_level(commands, self.front_end, may_wait)
        if commands:
            self._dispatch(commands, request_bytes)
        else:
            self._unanswered_bytes -= request_bytes
        if waiting and not self._is_closing:
            self._held_commands += waiting
            if not self.is_held:
                self.hold()
                self._level_polls += 1
                self.call_later(_LEVEL_POLL_SECONDS, self._go_on)
        if paused and not self._is_closing:
            self._held_commands += paused
            if not self.is_held:
                self.hold()
                pause.wait(self._go_on)
        if after_login and not self._is_closing:
            self._held_commands += after_login
            if not self.is_held:
                self.hold()
                self.call_later(0.0, self.release)

    def _go_on(self) -> None:
        if not self._is_half_closed:
            self.release()

    def _dispatch(self, commands: list[list[bytes]], request_bytes: int) -> None:
        """Submit each command to its group, or answer it here; in order."""
        self.last_seconds = monotonic()
        self.last_name = commands[-1][0]
        if self.tracking is not None:
            track(self, commands)
        if self.answers_for_shard:
            note_keys(self, commands)
        self._choose_order()
        while True:
            order = self._order
            is_alone = self._is_barrier(commands[0])
            if is_alone and any(slot.waiting for slot in self._slots):
                self._unanswered_bytes -= request_bytes
                self.hold()
                self._held_commands, self._is_at_barrier = commands, True
                return
            if is_alone and order is not None:
                order.fence()
                order = None
            slot = self._begin_slot(commands, request_bytes)
            count, answered = self._fill(slot, commands, order, is_alone)
            is_over = count == len(commands) or self.is_held or slot.is_last
            if self.is_held:
                self._held_commands = commands[count:]
            self._end_slot(slot, count, answered)
            if order is not None:
                order.end_run(slot)
            if is_over:
                return
            commands, request_bytes = commands[count:], 0

    def _choose_order(self) -> None:
        front_end = self.front_end
        if len(front_end.groups) > 1 and is_ordered(self):
            if self._order is None:
                self._order = CommandOrder(self, self._slots)
        elif not self._slots:
            self._order = None

    def _is_barrier(self, command: list[bytes]) -> bool:
        return (self._order is not None or self._messages is not None) and is_barrier(self, command)

    def _fill(
        self,
        slot: ReplySlot,
        commands: list[list[bytes]],
        order: CommandOrder | None,
        is_alone: bool,
    ) -> tuple[int, int]:
        """Dispatch the commands that fit a slot; return how many, and how many are answered."""
        groups = self.groups
        submit, group_by_slot = groups.submit, groups.group_by_slot
        get_route = self._get_route
        position, answered = -1, 0
        for command in commands:
            position += 1
            route = get_route(command[0]) or (find_route(command[0]) if command[0] else None)
            if route is None:
                error = answer_unroutable(command)
                if error is None:
                    self._end_http(slot)
                    return position, answered
                slot.note(position, b"")
                slot.replies[position] = error
                answered += 1
                continue
            name, least, most, key_position, is_write, spec = route
            if not least <= len(command) <= most:
                slot.note(position, b"")
                self._statistics.reject(name)
                slot.replies[position] = wrong_arity(name)
                answered += 1
                continue
            command[0] = name
            if key_position and (len(command) <= ARGUMENTS_PER_PART_MAX or spec.division is None):
                sample_command(self._statistics.command_sampler, self, command, commands)
                if name is not slot.command:
                    slot.note(position, name)
                key = command[key_position]
                # The body of slot_of for keys without a hash tag, without the call.
                number = slot_of(key) if b"{" in key else crc_hqx(key, 0) & SLOT_MASK
                if order is None:
                    submit(group_by_slot[number], command, is_write, slot, position)
                else:
                    order.add(group_by_slot[number], command, is_write, slot, position)
                continue
            ahead = position - answered if order is None else 0
            if position and (
                self._is_barrier(command) or needs_own_slot(groups, spec, command, ahead)
            ):
                return position, answered
            sample_command(self._statistics.command_sampler, self, command, commands)
            if spec.handler is None:
                if name in RUNNING_SCRIPTS and groups.coordinator.is_needed(command):
                    return submit_scripts(self, slot, position), answered
                answered += self._scatter(spec, command, slot, position, order)
            else:
                answered += self._answer(route, command, slot, position)
                get_route = self._get_route  # AUTH, HELLO and RESET choose another
                groups, submit = self.groups, self.groups.submit  # and so do SELECT and RESET
                slot.is_last = self._is_closing  # QUIT
            if is_alone or slot.is_last or self.is_held:
                break
            if self.queued is not None:
                queue_commands(self, commands, position + 1)
        return position + 1, answered

    def _scatter(
        self,
        spec: CommandSpec,
        command: list[bytes],
        slot: ReplySlot,
        position: int,
        order: CommandOrder | None,
    ) -> int:
        """Submit a data command of any number of keys; return 1 if it is answered already."""
        groups = self.groups
        slot.note(position, spec.name)
        if order is not None:
            submit_by_keys(groups, order.add, spec, command, slot, position)
            return 0
        is_only_group = spec.name in RUNNING_SCRIPTS and len(groups.groups) == 1
        if is_only_group and self.front_end.feature_level >= EFFECTS_LEVEL:
            submit_run(groups, self.user, command, slot, position)
            return 0
        return scatter(groups, spec, command, slot, position)

    def _begin_slot(self, requests: list[list[bytes]], request_bytes: int) -> ReplySlot:
        count = len(requests)
        if self.silent_count:
            slot = silent_slot(self, count, request_bytes)
        else:
            slot = ReplySlot(self, count, request_bytes)
        slot.requests = requests
        slot.began_seconds = self.last_seconds
        slot.database = self.database
        self._slots.append(slot)
        self.unanswered_commands += count
        if self.tracking is not None and self.tracking.has_keys:
            # That a key has changed is told behind the reply with its old value, or the client
            # would keep that.
            self._push_queue().wait_for(slot)
        return slot

    def _end_slot(self, slot: ReplySlot, count: int, answered: int) -> None:
        """Shorten the slot to `count` commands, of which `answered` have their replies."""
        surplus = len(slot.replies) - count
        if surplus:
            del slot.replies[count:]
            self.unanswered_commands -= surplus
        slot.waiting -= surplus + answered
        if not slot.waiting and answered + surplus:
            slot.complete()

    def _answer(self, route: Route, command: list[bytes], slot: ReplySlot, position: int) -> int:
        """Run a server command; return 1 if it is answered, 0 if its reply is pending."""
        slot.note(position, counted_name(route, command))
        if route[5].name in MESSAGES and (self._messages or follows_others(self._slots)):
            self._messages = self._messages or DeferredMessages(self, self._slots)
            self._messages.add(slot, position)
            return 1
        result = run_handler(self, route[5], command, slot, position)
        if result is PENDING:
            return 0
        slot.protocol = self.protocol
        slot.replies[position] = result
        return 1

    # -- transactions

    def watch_keys(self, keys: list[bytes]) -> Result:
        """Answer WATCH."""
        return watch_keys(self, keys)

    def execute_queued(self) -> Result:
        """Answer EXEC for commands that were all queued."""
        return execute_queued(self, self._order)

    # -- which commands are taken

    def require_login(self) -> None:
        """Take nothing but AUTH, HELLO, QUIT and RESET, from the next command on."""
        self.must_log_in = True
        self.choose_commands()

    def accept_login(self, user: User) -> None:
        """Take the commands that a user may execute, from the next one on."""
        self.must_log_in = False
        self.user = user
        if user.is_restricted:
            self.is_checked = True
            self.pause_commands()  # those behind it were not looked at for this user
        self.choose_commands()
        if self.never_logged_in and self._transport is not None:
            self.never_logged_in = False
            limit = self.front_end.limits.write_buffer_bytes_max
            self._transport.set_write_buffer_limits(high=limit)

    def choose_commands(self) -> None:
        """Take the commands that the login, the protocol and the subscriptions allow now."""
        if self.must_log_in:
            self._get_route = find_route_before_login
        elif self.protocol == 2 and self.is_subscribed:
            self._get_route = find_route_while_subscribed
        else:
            self._get_route = ROUTES.get

    def _restrain_before_login(self) -> None:
        if self.is_login_delayed:
            self._pause_reading()
        elif self._parser.retained_bytes > _BYTES_BEFORE_LOGIN_MAX and not self._is_closing:
            self._answer_and_close("-ERR Protocol error: unauthenticated bulk length")

    def _end_http(self, slot: ReplySlot) -> None:
        """Close without an answer, after the replies to earlier commands, as Redis does."""
        self._is_closing = slot.is_last = True
        self.front_end.clients.protocol_errors_total += 1
        self._report("it speaks HTTP: a web page may be trying to send commands")

    def _answer_and_close(self, reply: str) -> None:
        self._is_closing = True
        slot = self._begin_slot([[]], 0)
        slot.replies[0] = reply
        slot.is_last = True
        self._end_slot(slot, 1, 1)


def _chunk_length(data: bytearray) -> int:
    """Return where a chunk of a long read ends: between two requests, if it looks like that.

    A request that is cut is left to the slow parser, and with hiredis perhaps the whole chunk.
    """
    if len(data) <= _CHUNK_BYTES:
        return len(data)
    at = data.rfind(b"\r\n*", _CHUNK_BYTES // 2, _CHUNK_BYTES + 1)
    return _CHUNK_BYTES if at < 0 else at + 2
