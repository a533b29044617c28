import subprocess
import sys

import pytest

from rafter_kv.compilation import describe, is_compiled

PROGRAM = """
from rafter_kv import compilation
from rafter_kv.data.state import keyspace
print(compilation.describe())
print({})
"""
LOADER = "type(keyspace.__spec__.loader).__name__"


def test_an_interpreted_process_says_why() -> None:
    if is_compiled():
        assert describe() == "compiled"
    else:
        assert describe().startswith("interpreted: ")


@pytest.mark.slow
@pytest.mark.parametrize("switch", ["0", "1"])
def test_the_report_matches_the_loaded_modules(
    switch: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAFTER_COMPILED", switch)
    output = subprocess.check_output([sys.executable, "-c", PROGRAM.format(LOADER)], text=True)
    said, loader = output.splitlines()
    assert (said == "compiled") == (loader == "ExtensionFileLoader")
    assert switch == "1" or said.startswith("interpreted: ")
