"""Accounts for the work and the memory of a running script.

A Lua allocation must never fail inside lupa: the error would jump over C code that has to finish.
So the allocator has a reserve beyond the limit, Python checks the limit before it creates Lua
values or makes a table double, and Lua does the same before it passes any.

The limit is BYTES_MAX, and rises only for arguments and results of commands, while the node has
memory for them. A script cannot raise it by computing: one operation on a huge string cannot yield.
"""

from __future__ import annotations

from typing import Any, Final

from rafter_kv.data.lua_runtime.calls import ScriptCalls
from rafter_kv.data.lua_runtime.conversion import LuaValue
from rafter_kv.data.lua_runtime.internals import LuaThread
from rafter_kv.data.lua_runtime.stopped import ScriptStopped
from rafter_kv.data.lua_runtime.ticker import LATE_SECONDS, Ticker, process_seconds, thread_seconds
from rafter_kv.results import Result

BYTES_MAX: Final = 96 << 20
ALLOCATOR_BYTES_MAX: Final = 2 * BYTES_MAX
PROCESS_BYTES_MAX: Final = 4 * BYTES_MAX
"""For all running scripts together, besides their raises. It stops only those above SMALL_BYTES."""
_HEADROOM_BYTES: Final = 32 << 20
"""What data leaves for the script's own values, if the limit can rise."""
SMALL_BYTES: Final = 8 << 20
TICK_INSTRUCTIONS: Final = 20_000
TICK_COST: Final = 1000
"""The cost between two ticks. Converting one value costs 1."""
NO_MEMORY: Final = (
    f"-ERR The script was stopped: it needed more than {BYTES_MAX >> 20} MB of memory, besides the "
    "data that the node had room for"
)
_NO_SHARED_MEMORY: Final = (
    "-ERR The script was stopped: running scripts together needed more than {} MB of memory"
)
_TICKS_WHEN_LATE: Final = 4
"""The server counts a tick as at most a millisecond, and runs its loop after this many."""
_COMMAND_COST: Final = 8
_UNCHECKED_BYTES_MAX: Final = 256 << 10

# Hook masks, from lua.h.
_ON_COUNT: Final = 8
_ON_CALL_OR_LINE: Final = 1 | 4
_NO_CALLS: Final = ScriptCalls()


class Meter:
    """Calls `ScriptCalls.tick` for one interpreter, and enforces the memory limit."""

    def __init__(self, lua: LuaValue) -> None:
        self.calls = _NO_CALLS
        self.thread: Any = LuaThread()
        """The main thread of Lua, once its hook is set."""
        self.is_running = False
        """False between scripts, and while the server has control."""
        self.bytes_max = BYTES_MAX
        self._set_max_memory = lua.set_max_memory
        self._get_used_bytes = lua.get_memory_used  # also keeps `thread` valid
        self._collect = lua.globals()[b"collectgarbage"]
        self._cost = 0
        self._unchecked_bytes = 0
        self._pauses = 0
        self._paused_until_bytes = 0  # 0 while the garbage collector is on
        # CPU times, 0 for none: of the pending interrupt, and of the first one since the last tick.
        self._interrupted_at = 0.0
        self._timed_since = 0.0

    def begin(self, calls: ScriptCalls) -> None:
        """Start a script."""
        self.calls = calls
        self.thread.hook_count = TICK_INSTRUCTIONS
        self._cost = self._unchecked_bytes = 0
        self._interrupted_at = self._timed_since = 0.0
        _active.add(self)
        self._resume()

    def end(self) -> None:
        """Finish a script."""
        self.is_running = False
        self.calls = _NO_CALLS
        _active.discard(self)
        self.bytes_max = BYTES_MAX
        if self._paused_until_bytes:
            self._paused_until_bytes = 0
            self._collect(b"restart")

    def pause_collector(self) -> int:
        """Collect no garbage until the heap has doubled. Return a number that names the pause."""
        if not self._paused_until_bytes:
            self._collect(b"stop")
            self._paused_until_bytes = 2 * self.used_bytes()
            self._pauses += 1
        return self._pauses

    def used_bytes(self) -> int:
        """Return the size of the Lua heap, garbage included."""
        used: int = self._get_used_bytes()
        return used

    def call(self, command: list[bytes]) -> Result:
        """Execute a command. The script may be suspended, and is not charged for the time."""
        self.spend(_COMMAND_COST)
        self.is_running = False
        paused = thread_seconds() if self._timed_since else 0.0
        result = self.calls.call(command)
        if paused:
            self._timed_since += thread_seconds() - paused
        self._resume()
        return result

    def spend(self, cost: int) -> None:
        """Count work, and tick if a tick is due or late."""
        self._cost += cost
        if self._cost >= TICK_COST:
            self.tick()
        elif self._interrupted_at:
            self._interrupted_at = 0.0
            if not self._timed_since:
                self._timed_since = thread_seconds()
            elif thread_seconds() - self._timed_since > LATE_SECONDS:
                for _ in range(_TICKS_WHEN_LATE):
                    self.tick()
                self._timed_since = thread_seconds()

    def tick(self) -> None:
        """Give control to the server."""
        self.is_running = False
        self._cost = 0
        self._interrupted_at = self._timed_since = 0.0
        self.calls.tick()
        self._resume()

    def hook(self, is_count: bool) -> None:
        """Handle the hook of the main thread: the instruction count, or an interrupt."""
        self.thread.hook_mask = _ON_COUNT
        if self.is_running:
            self.spend(TICK_COST if is_count else 0)
            self.check_memory(0)

    def interrupt(self) -> None:
        """Make Lua call its hook soon. Called by the ticker thread.

        It leaves the instruction count alone unless Lua reaches neither a call nor a new line, so
        that ordinary scripts tick at the same points in every run.
        """
        since, now = self._interrupted_at, process_seconds()
        if not since:
            self._interrupted_at = now
        elif now - since > LATE_SECONDS:
            self.thread.hook_count = 1
        self.thread.hook_mask = _ON_COUNT | _ON_CALL_OR_LINE

    def allocate(self, size_bytes: int) -> None:
        """Count a value that is about to be created in Lua. Raises ScriptStopped."""
        self.spend(1 + (size_bytes >> 9))
        self._unchecked_bytes += size_bytes
        if self._unchecked_bytes > _UNCHECKED_BYTES_MAX:
            self._unchecked_bytes = 0
            self.make_room(size_bytes)

    def make_room(self, size_bytes: int) -> None:
        """Like `check_memory`, for data that may raise the limit."""
        needed_bytes = size_bytes + _HEADROOM_BYTES
        is_short = self.used_bytes() + needed_bytes > self.bytes_max
        if is_short and self.calls.reserve_heap(self.used_bytes() + 2 * needed_bytes - BYTES_MAX):
            self._finish_collection()
            wanted_bytes = self.used_bytes() + needed_bytes + _HEADROOM_BYTES
            if wanted_bytes > self.bytes_max:
                self.bytes_max = wanted_bytes
                self._limit_allocator()
        self.check_memory(size_bytes)

    def check_memory(self, size_bytes: int) -> None:
        """Raise ScriptStopped unless this many more bytes fit, collecting garbage if necessary."""
        if self._paused_until_bytes and self.used_bytes() > self._paused_until_bytes:
            self._finish_collection()
        # The first collection only finishes the cycle in progress.
        for _ in range(2):
            if not self._shortage(size_bytes):
                return
            self._finish_collection()
        error = self._shortage(size_bytes)
        if error:
            raise ScriptStopped(error)

    def _finish_collection(self) -> None:
        self._set_max_memory(0)  # the script may have used up the reserve, and each call allocates
        try:
            if self._paused_until_bytes:
                self._collect(b"restart")
                self._paused_until_bytes = 0
            while not self._collect(b"step"):
                self.tick()
        finally:
            self._limit_allocator()

    def _limit_allocator(self) -> None:
        """Leave a reserve in which the table of all strings, or that of lupa's references, doubles.

        Any new value may cause that, and it takes less than half of what their entries do.
        """
        self._set_max_memory(self.bytes_max + max(BYTES_MAX, self.bytes_max // 2))

    def _shortage(self, size_bytes: int) -> str:
        needed = self.used_bytes() + size_bytes
        if needed <= SMALL_BYTES:
            return ""
        if needed > self.bytes_max:
            return NO_MEMORY
        shares = [meter.used_bytes() - meter.bytes_max + BYTES_MAX for meter in list(_active)]
        if sum(shares) + size_bytes > PROCESS_BYTES_MAX:
            return _NO_SHARED_MEMORY.format(PROCESS_BYTES_MAX >> 20)
        return ""

    def _resume(self) -> None:
        self.is_running = True
        _ticker.start()


def _interrupt_all() -> bool:
    running = [meter for meter in list(_active) if meter.is_running]
    for meter in running:
        meter.interrupt()
    return bool(running)


_active: Final[set[Meter]] = set()
_ticker: Final = Ticker(_interrupt_all)
