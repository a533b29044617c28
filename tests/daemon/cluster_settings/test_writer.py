from collections.abc import Callable
from functools import partial
from random import Random

from rafter_kv.results import Result
from rafterd.cluster_map.requests import TOO_MANY, UNKNOWN_OUTCOME
from rafterd.cluster_map.settings_changes import ChangeSettings, Settings
from rafterd.cluster_settings.writer import CHANGES_MAX, SettingsWriter


class World:
    """Writers whose messages are delayed, reordered and duplicated."""

    def __init__(self) -> None:
        self.settings, self.now, self.random = Settings(), 0.0, Random(1)
        self.sent: list[ChangeSettings] = []
        self.calls: list[Callable[[], None]] = []
        self.replies: list[Result] = []

    def append(self, letters: bytes) -> None:
        writer = SettingsWriter(
            current=lambda: self.settings,
            send=self.sent.append,
            is_applied=lambda _: False,
            random_bits=self.random.getrandbits,
            now_seconds=lambda: self.now,
            call_later=lambda _, call, *rest: self.calls.append(partial(call, *rest)),
        )
        for letter in letters:
            writer.submit(partial(self.edit, letter), self.replies.append)

    def edit(self, letter: int) -> tuple[bytes, Result]:
        return self.settings.document + bytes([letter]), len(self.settings.document)

    def run(self, *, has_quorum: bool) -> None:
        while self.calls:
            self.now += 0.01
            self.calls.pop(0)()
            if has_quorum:
                self.settings = self.settings.after(self.random.choice(self.sent))


def test_concurrent_changes_each_apply_once_and_in_order() -> None:
    world = World()
    world.append(b"abcdefg")
    world.append(b"1234567")
    world.run(has_quorum=True)
    assert world.settings.document.translate(None, b"1234567") == b"abcdefg"
    assert world.settings.document.translate(None, b"abcdefg") == b"1234567"
    assert world.replies == [*range(14)]


def test_without_a_quorum_the_wait_and_the_queue_are_bounded() -> None:
    world = World()
    world.append(bytes(CHANGES_MAX + 1))
    world.run(has_quorum=False)
    assert world.replies == [TOO_MANY, *[UNKNOWN_OUTCOME] * CHANGES_MAX]
