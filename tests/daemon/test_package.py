"""What `rafterd` exports, and what importing it loads."""

from __future__ import annotations

import subprocess
import sys

import pytest

import rafterd
from rafterd import public

OF_THE_SERVER = (
    "anycrc", "click", "cryptography", "greenlet", "hiredis", "lupa", "lzf", "prometheus_client",
    "rafter_kv", "rich", "uvloop",
)  # fmt: skip


def test_every_public_name_can_be_imported_and_has_a_contract() -> None:
    names = [name for name in rafterd.__all__ if name != "Result"]
    assert len(names) > 15
    for name in names:
        assert getattr(rafterd, name) is getattr(public, name)
        assert getattr(public, name).__doc__, name


@pytest.mark.slow
def test_the_library_loads_nothing_of_the_server() -> None:
    code = "import sys, rafterd.testing; rafterd.Node; "
    code += f"print({{*{OF_THE_SERVER}}} & {{*sys.modules}})"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout == "set()\n"


def test_the_key_value_machine_can_be_imported_from_its_package() -> None:
    from rafter_kv.data.machine import KeyValueMachine, machine

    assert KeyValueMachine is machine.KeyValueMachine
