"""Keeps benchmarks from measuring a draft build, whose figures say nothing about a release."""

from __future__ import annotations

import sys
from pathlib import Path

from compiling.compiler import OUTPUT
from compiling.draft import is_draft
from compiling.toolchain import LIBRARY
from rafter_kv.compilation import is_compiled


def refuse_running_draft() -> None:
    """Exit if this process runs a draft, as the nodes that it starts would."""
    if is_compiled():
        _refuse(Path(str(sys.modules[LIBRARY].__file__)))


def refuse_draft_in(build: Path) -> None:
    """Exit if a checkout, or a directory made by `pip install --target`, holds a draft."""
    for directory in (build, build / OUTPUT):
        for library in directory.glob(f"{LIBRARY}.*.so"):
            _refuse(library)


def _refuse(library: Path) -> None:
    if is_draft(library):
        sys.exit(
            f"{library} is a draft, which is too slow to measure: "
            "build it again without RAFTER_DRAFT, for example with `make compile`"
        )
