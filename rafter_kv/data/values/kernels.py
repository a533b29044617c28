"""Loads `numpy_kernels` on a thread, once a process has enough work for them.

No command waits for the import. Callers have plain code with the same results, which they use
meanwhile, and for good if numpy cannot be loaded.
"""

import os
import resource
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from importlib import import_module
from types import ModuleType
from typing import Final

_PLAIN_BYTES_MAX: Final = 1 << 20
"""A few commands do not justify the memory of numpy."""
_THREAD_COUNTS: Final = ("OPENBLAS_NUM_THREADS", "OMP_NUM_THREADS", "VECLIB_MAXIMUM_THREADS")
_PROBE: Final = (
    "import resource, sys; resource.setrlimit(resource.RLIMIT_CORE, (0, 0)); "
    "sys.path[:] = sys.argv[1:]; import numpy"
)
_PROBE_SECONDS: Final = 20.0


class ProcessorError(ImportError):
    """numpy uses instructions that this processor lacks."""


def _is_import_fatal() -> bool:
    """Return whether importing numpy kills a child process with SIGILL; False if none can tell."""
    words, null = [sys.executable, "-P", "-c", _PROBE, *sys.path], subprocess.DEVNULL
    try:
        code = subprocess.call(words, stdin=null, stdout=null, stderr=null, timeout=_PROBE_SECONDS)
    except (OSError, subprocess.TimeoutExpired):
        return False
    return code == -signal.SIGILL


def import_with_numpy(name: str) -> ModuleType:
    """Import a module that imports numpy, and keep numpy from starting a pool of threads.

    Raises ProcessorError if the import would kill this process.
    """
    os.environ.update(dict.fromkeys(_THREAD_COUNTS, "1"))
    if "numpy" not in sys.modules and _is_import_fatal():
        raise ProcessorError
    return import_module(name)


class _Kernels:
    """The state of the import in this process."""

    def __init__(self) -> None:
        self.module: ModuleType | None = None
        self._plain_bytes = 0

    def for_work(self, size_bytes: int) -> ModuleType | None:
        """Return the kernels if they are loaded; else count an input toward their import."""
        if self.module is None and self._plain_bytes < _PLAIN_BYTES_MAX:
            self._plain_bytes += size_bytes
            if self._plain_bytes >= _PLAIN_BYTES_MAX:
                with suppress(RuntimeError):  # the process may have no more threads
                    threading.Thread(target=self.load, name="numpy-import").start()
        return self.module

    def load(self) -> None:
        """Import the kernels on this thread, if that is possible and safe."""
        for limit in (resource.RLIMIT_AS, resource.RLIMIT_DATA):
            if resource.getrlimit(limit)[0] != resource.RLIM_INFINITY:
                return  # OpenBLAS ends the process if it cannot map its buffers
        with suppress(Exception):  # numpy is missing, too old, or built for another CPU
            self.module = import_with_numpy("rafter_kv.data.values.numpy_kernels")


KERNELS: Final = _Kernels()
