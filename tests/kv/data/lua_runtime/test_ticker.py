"""The thread that interrupts scripts."""

import threading
from queue import SimpleQueue

from rafter_kv.data.lua_runtime.ticker import Ticker


def test_the_thread_ends_when_idle_and_starts_again() -> None:
    callers: SimpleQueue[threading.Thread] = SimpleQueue()

    def interrupt() -> bool:
        callers.put(threading.current_thread())
        return False

    ticker = Ticker(interrupt)
    ticker.start()
    first = callers.get()
    first.join()
    ticker.start()
    second = next(each for each in iter(callers.get, None) if each is not first)
    ticker.stop()
    assert not second.is_alive()
