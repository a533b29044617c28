"""Runs a program with one compiled build of rafter: `python launcher.py BUILD FILE [ARGUMENT]...`.

BUILD is a checkout with build/compiled, or a directory made by `pip install --target`.
"""

import importlib
import os
import runpy
import sys
from pathlib import Path


def run() -> None:
    """Run the file. Exits if the build would run interpreted."""
    build, program = Path(sys.argv[1]), sys.argv[2]
    del sys.argv[:2]
    # An editable install has a finder for its own build.
    sys.meta_path[:] = [each for each in sys.meta_path if type(each).__name__ != "CompiledFinder"]
    sys.path[:1] = [str(build)]
    if (build / "build" / "compiled").is_dir():
        from compiling.finder import CompiledFinder

        sys.meta_path.insert(0, CompiledFinder(str(build / "build" / "compiled")))
    from rafter_kv.compilation import is_compiled

    if not is_compiled():
        sys.exit(f"{build} is not compiled, or has changed since")
    is_nested = (build / "rafterd/shard/memory/defragmenter.py").exists()  # not in older builds
    package = "rafterd.shard.memory" if is_nested else "rafterd.shard"
    defragmenter = importlib.import_module(f"{package}.defragmenter")
    # The resident memory includes callgrind's, which a shard would take for waste.
    vars(defragmenter)["WASTE_BYTES_MIN"] = sys.maxsize
    os.register_at_fork(after_in_child=_stop_ticker)
    runpy.run_path(program, run_name="__main__")


def _stop_ticker() -> None:
    """Keep the thread that interrupts scripts from starting, since it follows the real time."""
    from rafter_kv.data.lua_runtime import meter

    vars(meter)["_ticker"]._is_wanted = True


if __name__ == "__main__":
    run()
