import gc
import weakref

from tests.support.garbage import collected


class Cycle:
    """Only the collector of cycles frees it."""

    def __init__(self) -> None:
        self.itself = self


def test_what_the_block_left_is_collected_at_its_end() -> None:
    with collected():
        left = weakref.ref(Cycle())
        assert left() is not None
    assert left() is None


def test_older_garbage_is_collected_and_live_objects_are_not_scanned_again() -> None:
    garbage, live = weakref.ref(Cycle()), Cycle()
    with collected():
        assert garbage() is None
    assert not any(each is live for each in gc.get_objects())
