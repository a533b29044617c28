import os
import subprocess
import sys

import pytest

from rafterd.multiraft.shared_text import SharedText


@pytest.mark.slow
def test_processes_see_and_change_the_same_text() -> None:
    text = SharedText()
    assert text.read() is None
    text.change(lambda _: b"")
    assert text.read() == b""
    children = []
    for _ in range(3):
        if not (child := os.fork()):
            for _ in range(200):
                text.change(lambda before: (before or b"") + b"x")
            os._exit(0)
        children.append(child)
    for child in children:
        assert os.waitpid(child, 0)[1] == 0
    assert text.read() == b"x" * 600


@pytest.mark.slow
def test_a_python_without_memfd_and_seals_shares_text_and_uses_no_rings() -> None:
    program = """
import fcntl, os
for module in (fcntl, os):
    for name in dir(module):
        if "SEAL" in name or "MFD_" in name.upper():
            delattr(module, name)
from rafter_transport.ring_pair import is_supported
from rafterd.multiraft.shared_text import SharedText
assert not is_supported()
text = SharedText()
text.change(lambda _: b"parent")
if not os.fork():
    text.change(lambda before: before + b" child")
    os._exit(0)
os.wait()
assert text.read() == b"parent child"
"""
    subprocess.run([sys.executable, "-c", program], check=True)


def test_a_failed_change_changes_nothing() -> None:
    text = SharedText()
    text.change(lambda _: b"before")

    def fail(_: bytes | None) -> bytes:
        raise RuntimeError

    with pytest.raises(RuntimeError):
        text.change(fail)
    assert text.read() == b"before"
    text.change(lambda before: (before or b"")[:2])
    assert text.read() == b"be"
