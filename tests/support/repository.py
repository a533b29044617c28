"""The files of the repository, for the tests that check them."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]
ROOMS = ("rafter_core", "rafter_storage", "rafter_transport", "rafter_kv", "rafterd")
MARKDOWN_LINK = re.compile(r"\]\(([^)\s]+)\)")
TEXT_SUFFIXES = {".py", ".md", ".toml", ".service", ".yml", ".sh", ".cfg", ".txt", ""}
IGNORED_DIRECTORIES = {"build", "dist", "results", "__pycache__"}


def text_files() -> Iterator[Path]:
    """Yield every text file of the repository: hidden and generated directories are left out."""
    pending = [ROOT]
    while pending:
        for path in sorted(pending.pop().iterdir()):
            if path.is_dir():
                is_generated = path.name in IGNORED_DIRECTORIES or path == ROOT / "data"
                if not path.name.startswith(".") and not is_generated:
                    pending.append(path)
            elif path.suffix in TEXT_SUFFIXES and not path.name.startswith("."):
                yield path
