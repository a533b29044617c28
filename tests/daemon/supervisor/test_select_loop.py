import os
import selectors
import signal
import socket
from collections.abc import Callable, Iterator

import pytest

from rafterd.supervisor.select_loop import SignalPipe, run_once

Pairs = list[tuple[socket.socket, socket.socket]]


@pytest.fixture
def pairs() -> Iterator[Pairs]:
    made = [socket.socketpair() for _ in range(2)]
    yield made
    for pair in made:
        for end in pair:
            end.close()


def make_ready(pairs: Pairs) -> None:
    for reader, writer in pairs:
        writer.send(b"x")
        assert reader.recv(1, socket.MSG_PEEK) == b"x"


def test_every_ready_descriptor_is_called_with_its_events(
    pairs: Pairs,
) -> None:
    make_ready(pairs)
    called: list[object] = []
    with selectors.DefaultSelector() as selector:
        for reader, _writer in pairs:
            selector.register(reader, selectors.EVENT_READ, called.append)
        run_once(selector, 0)
    assert called == [selectors.EVENT_READ] * 2


def test_a_descriptor_closed_by_an_earlier_callback_is_left_out(
    pairs: Pairs,
) -> None:
    """Found when two shards died in one turn: the second control socket was already closed."""
    make_ready(pairs)
    called: list[object] = []
    with selectors.DefaultSelector() as selector:

        def close_both(_mask: int) -> None:
            called.append(1)
            for reader, _writer in pairs:
                selector.unregister(reader)
                reader.close()

        for reader, _writer in pairs:
            selector.register(reader, selectors.EVENT_READ, close_both)
        run_once(selector, 0)
    assert called == [1]


def test_a_reused_descriptor_number_is_skipped(
    pairs: Pairs,
) -> None:
    make_ready(pairs)
    called: list[object] = []
    opened: list[socket.socket] = []
    with selectors.DefaultSelector() as selector:

        def replace_the_other(own: int) -> Callable[[int], None]:
            def callback(_mask: int) -> None:
                called.append(own)
                other = pairs[1 - own][0]
                number = other.fileno()
                selector.unregister(other)
                other.close()
                opened.extend(socket.socketpair())
                for end in opened:
                    if end.fileno() == number:
                        selector.register(end, selectors.EVENT_READ, lambda _: called.append("new"))

            return callback

        for own in range(2):
            selector.register(pairs[own][0], selectors.EVENT_READ, replace_the_other(own))
        run_once(selector, 0)
        assert len(called) == 1
        assert any(end in selector.get_map() for end in opened)
    for end in opened:
        end.close()


@pytest.fixture
def pipe() -> Iterator[SignalPipe]:
    pipe = SignalPipe((signal.SIGUSR1, signal.SIGUSR2))
    yield pipe
    pipe.close()


def test_signals_are_read_in_order_of_arrival_and_once_each(pipe: SignalPipe) -> None:
    for number in (signal.SIGUSR2, signal.SIGUSR1, signal.SIGUSR2):
        os.kill(os.getpid(), number)
    assert pipe.read() == [signal.SIGUSR2, signal.SIGUSR1]
    assert pipe.read() == []


def test_a_signal_wakes_a_selector(pipe: SignalPipe) -> None:
    with selectors.DefaultSelector() as selector:
        selector.register(pipe.descriptor, selectors.EVENT_READ)
        assert selector.select(0) == []
        os.kill(os.getpid(), signal.SIGUSR1)
        assert len(selector.select(5)) == 1


def test_a_flood_of_signals_neither_blocks_nor_fails(pipe: SignalPipe) -> None:
    for _ in range(20_000):
        os.kill(os.getpid(), signal.SIGUSR1)
    os.kill(os.getpid(), signal.SIGUSR2)
    assert pipe.read()[0] == signal.SIGUSR1


def test_closing_restores_the_handlers_of_before() -> None:
    before = signal.getsignal(signal.SIGUSR1)
    pipe = SignalPipe((signal.SIGUSR1,))
    assert signal.getsignal(signal.SIGUSR1) is not before
    pipe.close()
    assert signal.getsignal(signal.SIGUSR1) is before
    assert signal.set_wakeup_fd(-1) == -1
