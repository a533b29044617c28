"""The limit on loaded values holds within one document, whose parts may be named many times."""

import tracemalloc

import pytest

from rafter_kv.data.search import parts
from tests.kv.data.search.kit import indexed

VALUE_BYTES = 100_000


@pytest.mark.parametrize("head", ["FT.SEARCH i * RETURN", "FT.AGGREGATE i * LOAD"])
def test_loading_ends_at_the_limit(monkeypatch: pytest.MonkeyPatch, head: str) -> None:
    monkeypatch.setattr(parts, "BYTES_MAX", 2 * VALUE_BYTES)
    document = b'{"s":"%b"}' % (b"x" * VALUE_BYTES)
    store = indexed("$.t AS t TAG", [b"JSON.SET", b"a", b"$", document], head="ON JSON")
    names = " ".join(f"$.s AS a{number}" for number in range(100))
    tracemalloc.start()
    try:
        reply = store.ask(f"{head} 300 {names}")
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert "would load more than" in reply
    assert peak_bytes < 30 * VALUE_BYTES
