"""Warns before the certificates of a node expire."""

import asyncio
import logging
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_transport.certificate_expiry import expiry_of
from rafterd.library.api.config import Tls

logger: Final = logging.getLogger(f"rafter.{__name__}")

CHECK_SECONDS: Final = 86_400
WARNING_SECONDS: Final = 14 * CHECK_SECONDS


class CertificateWatch:
    """Knows the certificates that were loaded last, and checks them daily. On the node's loop."""

    def __init__(self, wall_seconds: Callable[[], float]) -> None:
        self.expiry: dict[Path, int] = {}
        """By file, the Unix time."""
        self._wall_seconds = wall_seconds
        self._timer: asyncio.TimerHandle | None = None

    async def load(self, tls: Tls | None) -> None:
        """Read the files, which the node has just begun to use."""
        if tls is not None:
            paths = tls.certificate, tls.authority
            times = await asyncio.get_running_loop().run_in_executor(None, expiry_of, *paths)
            pairs = sorted(zip(times, map(Path, paths), strict=True), reverse=True)
            self.expiry = {path: seconds for seconds, path in pairs if seconds}
            self._check()

    def close(self) -> None:
        """Check no more."""
        if self._timer is not None:
            self._timer.cancel()

    def _check(self) -> None:
        self.close()
        self._timer = asyncio.get_running_loop().call_later(CHECK_SECONDS, self._check)
        for path, seconds in self.expiry.items():
            if seconds < self._wall_seconds() + WARNING_SECONDS:
                at = datetime.fromtimestamp(seconds, UTC).isoformat()
                advice = "renew it, and call reload_certificates()"
                logger.warning(LogEvent("certificate expires", path=path, at=at, advice=advice))
