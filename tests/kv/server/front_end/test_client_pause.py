import asyncio
from time import monotonic

import uvloop

from rafter_kv.server.front_end.client_pause import ClientPause
from rafter_kv.server.front_end.message_hub import Subscriber


def test_all_clients_resume_when_the_pause_ends() -> None:
    async def run() -> None:
        connection = Subscriber(False)
        pause = ClientPause({1: connection})
        assert not pause.is_on
        begin = monotonic()
        pause.begin(begin + 0.05, holds_all=True)
        assert (pause.is_on, pause.holds_all, connection.is_checked) == (True, True, True)
        gone = []
        over = asyncio.Event()
        for number in range(200):
            pause.wait(lambda number=number: gone.append(number))  # type: ignore[misc]
        pause.wait(over.set)
        await over.wait()
        assert monotonic() - begin >= 0.05
        assert gone == [*range(200)]
        assert not pause.is_on

    asyncio.run(run())


def test_a_pause_never_ends_early_although_the_loop_rounds_its_timers() -> None:
    async def run() -> None:
        pause = ClientPause({})
        for tenths_ms in range(1, 30):
            until_seconds, over = monotonic() + tenths_ms / 10_000, asyncio.Event()
            pause.begin(until_seconds, holds_all=True)
            pause.wait(over.set)
            await over.wait()
            assert monotonic() >= until_seconds

    uvloop.run(run())


def test_a_pause_neither_shortens_nor_weakens_another() -> None:
    async def run() -> None:
        pause = ClientPause({})
        pause.begin(monotonic() + 60, holds_all=True)
        pause.begin(monotonic(), holds_all=False)
        await asyncio.sleep(0.01)
        assert (pause.is_on, pause.holds_all) == (True, True)
        pause.end()
        pause.end()
        assert not pause.is_on
        pause.begin(monotonic() + 60, holds_all=False)
        assert not pause.holds_all
        pause.end()

    asyncio.run(run())
