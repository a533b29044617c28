"""Runs the commands and configurations of the manual verbatim.

Their addresses are replaced with unused ones in 127.0.0.0/8.
"""

from __future__ import annotations

import contextlib
import os
import random
import re
import signal
import subprocess
import sys
import tempfile
import textwrap
from pathlib import Path

ROOT = Path(__file__).parents[2]
BLOCK = re.compile(r"^```\w+\n(.*?)^```$|((?:^ {4}[^\n]*\n)+)", re.DOTALL | re.MULTILINE)
SHELL_SECONDS = 100.0


def blocks(document: str, heading: str) -> list[str]:
    """Return the code below a heading of a document, fenced or indented, in its order."""
    text = (ROOT / document).read_text(encoding="utf-8")
    _, found, section = text.partition(f"\n## {heading}\n")
    assert found, f"{document} has no section {heading!r}"
    return _code(section.partition("\n## ")[0])


def examples(guide: str) -> list[str]:
    """Return all code blocks of a guide, such as "tls"."""
    return _code((ROOT / "docs" / "guides" / f"{guide}.md").read_text(encoding="utf-8"))


def example(guide: str, prefix: str) -> str:
    """Return the only code block of a guide that starts with `prefix`."""
    found = [each for each in examples(guide) if each.startswith(prefix)]
    assert len(found) == 1, f"{len(found)} blocks of {guide} start with {prefix!r}"
    return found[0]


def _code(text: str) -> list[str]:
    return [match[1] or textwrap.dedent(match[2]) for match in BLOCK.finditer(text)]


def network() -> str:
    """Return the first three numbers of addresses that are ours alone, with the last dot."""
    return "127.{}.{}.".format(*(random.SystemRandom().randrange(1, 255) for _ in range(2)))


def run_shell(script: str, directory: Path) -> str:
    """Run a script to its end, which the first failure is; return its standard output.

    Whatever it has started in the background ends with it.
    """
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    settings = {"PATH": path, "RAFTERD_STORAGE__SEGMENT_BYTES": str(8 << 20)}
    with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
        shell = subprocess.Popen(
            ["bash", "-e", "-o", "pipefail", "-c", script],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=errors,
            cwd=directory,
            env=os.environ | settings,
            start_new_session=True,
        )
        try:
            status = shell.wait(SHELL_SECONDS)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
            shell.wait()
        for file in (output, errors):
            file.seek(0)
        printed = output.read().decode()
        assert status == 0, printed + errors.read().decode()
    return printed
