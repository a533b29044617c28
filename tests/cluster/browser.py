"""Opens pages in Chromium, which reaches only loopback."""

import os
import subprocess
from pathlib import Path

from tests.cluster.kit import HOST


def render(url: str, directory: Path, *options: str) -> str:
    """Return the document after its scripts have run. `options` go to Chromium."""
    command = [
        "chromium", "--headless", "--disable-gpu", "--disable-quic", "--no-first-run",
        "--disable-background-networking", "--disable-component-update", "--disable-sync",
        f"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE {HOST}",
        f"--user-data-dir={directory / 'browser'}", "--virtual-time-budget=20000", "--dump-dom",
        *(["--no-sandbox"] if os.geteuid() == 0 else []), *options, url,
    ]  # fmt: skip
    return subprocess.run(command, capture_output=True, text=True, check=True, timeout=60).stdout
