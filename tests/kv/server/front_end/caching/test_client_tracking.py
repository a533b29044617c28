"""Which commands' keys a client wants to hear of."""

import pytest

from rafter_kv.server.front_end.caching.client_tracking import OPT_IN, OPT_OUT, ClientTracking


@pytest.mark.parametrize(
    ("mode", "is_broadcast", "usually", "once"),
    [
        ("", False, True, True),
        (OPT_IN, False, False, True),
        (OPT_OUT, False, True, False),
        ("", True, False, False),
    ],
)
def test_client_caching_applies_to_one_command(
    mode: str, is_broadcast: bool, usually: bool, once: bool
) -> None:
    tracking = ClientTracking(mode, is_broadcast=is_broadcast, is_noloop=False)
    assert tracking.caches(object()) is usually
    tracking.has_chosen = True
    assert tracking.caches(mode) is tracking.caches(mode) is once
    assert tracking.caches(object()) is usually
