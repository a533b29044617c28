"""Loads numpy, pyroaring and PyStemmer once an index exists, on a thread, since that takes long."""

from __future__ import annotations

import threading
from typing import Final

from rafter_core.slices import STEPS_PER_TURN, Incremental
from rafter_kv.data.values.kernels import ProcessorError, import_with_numpy
from rafter_kv.results import CommandError, printable

_ENGINE: Final = "rafter_kv.data.search.evaluation.steps"
_JOIN_SECONDS: Final = 0.001


class _Libraries:
    """The state of the import in this process."""

    def __init__(self) -> None:
        self.is_loaded = False
        self.failure = ""
        """The error of searches, if the import has failed."""
        self._thread: threading.Thread | None = None

    def load(self) -> None:
        """Import them on this thread."""
        try:
            import_with_numpy(_ENGINE)
        except ProcessorError:
            self.failure = (
                "-ERR this node cannot search, because numpy needs instructions that its processor "
                "lacks, such as x86-64-v2. Give a virtual machine the CPU type of its host, or "
                "install a numpy built for this processor, and restart the node"
            )
        except Exception as error:  # noqa: BLE001 - the node serves all other commands
            reason = printable(repr(error).encode()[:200])
            self.failure = (
                f"-ERR this node cannot search, because its libraries did not load: {reason}. "
                "Install rafter[server], and restart it"
            )
        else:
            self.is_loaded = True

    def start(self) -> threading.Thread:
        """Begin the import, unless that was done already."""
        if self._thread is None:
            self._thread = threading.Thread(target=self.load, name="search-import", daemon=True)
            self._thread.start()
        return self._thread

    def loading(self) -> Incremental[None]:
        """Wait for the import. Raises CommandError if it fails."""
        while not self.is_loaded:
            if self.failure:
                raise CommandError(self.failure)
            self.start().join(_JOIN_SECONDS)
            yield STEPS_PER_TURN


LIBRARIES: Final = _Libraries()
