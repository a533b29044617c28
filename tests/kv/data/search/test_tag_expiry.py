"""FT.TAGVALS over several groups while a document expires and is created again."""

from rafter_kv.data.search.protocol import OUTDATED
from tests.kv.data.search.kit import indexed


def test_a_tag_that_expires_and_returns_between_the_rounds_outdates_the_list() -> None:
    store = indexed("t TAG", "HSET a t x", "PEXPIRE a 10", count=2)

    def expire_and_return() -> None:
        store.advance(20)
        store.write("HSET a t x")

    store.between = expire_and_return
    assert store.ask("FT.TAGVALS i t") == OUTDATED
    assert store.ask("FT.TAGVALS i t") == [b"x"]
