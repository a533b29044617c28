"""Runs a module for `compiling.profiling`, and leaves its counts and those of its forks.

    python -m compiling.trainee DIRECTORY MODULE [ARGUMENT ...]

If the directory has compiled modules, these run and count their branches. Otherwise all modules
run interpreted, and their calls are counted.
"""

from __future__ import annotations

import cProfile
import ctypes
import json
import os
import runpy
import signal
import sys
from collections import Counter
from pathlib import Path
from types import CodeType

from compiling.finder import VARIABLE, CompiledFinder

_PR_SET_PDEATHSIG = 1


def _count_calls(directory: Path) -> cProfile.Profile:
    profile, exit_now = cProfile.Profile(), os._exit

    def save_and_exit(status: int) -> None:
        profile.disable()
        calls: Counter[str] = Counter()
        for entry in profile.getstats():
            code = entry.code
            if isinstance(code, CodeType):
                calls[f"{os.path.relpath(code.co_filename)} {code.co_name}"] += entry.callcount
        (directory / f"{os.getpid()}.calls").write_text(json.dumps(calls))
        exit_now(status)

    os._exit = save_and_exit  # type: ignore[assignment]  # it does not return either
    return profile


def main() -> None:
    """Run the module as `python -m` does, until it ends or the parent process does."""
    # Otherwise nodes would outlive a build that is killed, or whose terminal hangs up.
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    directory, module = Path(sys.argv[1]), sys.argv[2]
    del sys.argv[:2]
    # An editable install has a finder for the previous build.
    sys.meta_path[:] = [each for each in sys.meta_path if type(each).__name__ != "CompiledFinder"]
    os.environ.pop(VARIABLE, None)
    if (directory / "sources").exists():
        sys.meta_path.insert(0, CompiledFinder(str(directory)))
        # Shards end with `os._exit`, but only C's `exit` writes the counters.
        os._exit = ctypes.PyDLL(None).exit
    else:
        _count_calls(directory).enable()
    runpy.run_module(module, run_name="__main__", alter_sys=True)
    os._exit(0)


if __name__ == "__main__":
    main()
