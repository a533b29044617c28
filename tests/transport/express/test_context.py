import asyncio
import threading

import pytest

from rafter_transport.express.context import TransferContext
from rafter_transport.express.limits import ExpressLimits


def test_calls_run_on_as_many_threads_as_there_may_be_transfers() -> None:
    async def main() -> None:
        limits = ExpressLimits(sends_max=1, receives_max=2)
        context = TransferContext(1, limits, asyncio.get_running_loop())
        meeting = threading.Barrier(3)
        names = await asyncio.gather(*(context.run(lambda: arrive(meeting)) for _ in range(3)))
        assert len(set(names)) == 3
        assert threading.current_thread().name not in names
        context.executor.shutdown()

    def arrive(meeting: threading.Barrier) -> str:
        meeting.wait(20)
        return threading.current_thread().name

    asyncio.run(main())


def test_a_context_checks_its_limits() -> None:
    async def main() -> None:
        with pytest.raises(ValueError, match="sends_max"):
            TransferContext(1, ExpressLimits(sends_max=0), asyncio.get_running_loop())

    asyncio.run(main())
