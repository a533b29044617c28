"""Sizes and dates for people."""

from __future__ import annotations

import time
from typing import Final

DAY_SECONDS: Final = 86400
EXPIRY_WARNING_DAYS: Final = 14
"""A certificate is reported this long before it expires, as by the alert in deploy/alerts.yaml."""


def size_text(size_bytes: int) -> str:
    """Return, for example, "12 B" or "1.5 GiB"."""
    power = min(4, max(0, size_bytes.bit_length() - 1) // 10)
    return f"{size_bytes / 1024**power:.1f} {' KMGT'[power]}iB" if power else f"{size_bytes} B"


def expiry_text(seconds: int) -> str:
    """Return, for example, "expires on 2027-01-31 at 12:00 UTC" for a Unix time."""
    verb = "expires" if seconds > time.time() else "expired"
    return time.strftime(f"{verb} on %Y-%m-%d at %H:%M UTC", time.gmtime(seconds))


def expires_within(seconds: int, days: float) -> bool:
    """Return whether a Unix time is past, or fewer days away. 0 stands for no certificate."""
    return 0 < seconds < time.time() + days * DAY_SECONDS
