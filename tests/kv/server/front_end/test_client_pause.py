import asyncio
from time import monotonic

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
        assert monotonic() - begin >= 0.04
        assert gone == [*range(200)]
        assert not pause.is_on

    asyncio.run(run())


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
