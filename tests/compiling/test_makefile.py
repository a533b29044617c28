"""The Makefile's build rules, with an environment whose programs only record their calls."""

import os
import subprocess

import pytest

from tests.compiling.project import ROOT

pytestmark = pytest.mark.quick


@pytest.mark.parametrize("stamp", [".runnable", ".profiled"])
def test_make_tries_to_compile_until_that_has_worked(tmp_path, stamp):
    calls, version = tmp_path / "calls", tmp_path / "version"
    (tmp_path / "bin").mkdir()
    for name, script in (("python", f'echo "$@" >> {calls}'), ("rafterd", f"cat {version}")):
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / "bin" / name).chmod(0o700)

    def compilations(result):
        version.write_text(f"rafterd, version 1\n{result}\n")
        command = ["make", f"VENV={tmp_path}", f"--old-file={tmp_path}/.interpreted"]
        path = {"PATH": os.environ["PATH"]}
        subprocess.run([*command, tmp_path / stamp], cwd=ROOT, env=path, check=True)
        return calls.read_text().count("compiling.compiler")

    assert compilations("interpreted: it was installed without compiled modules") == 1
    assert compilations("compiled") == 2
    assert compilations("compiled") == 2
