"""A stand-in for the system's resolver, for names that end in `.test`."""

import socket
import threading
from typing import Any

import pytest


class SlowNames:
    """Answers after `seconds`, as when the first name server is dead, or once it is released."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
        self.addresses: list[str] = ["127.0.0.1"]
        """The addresses of every name; without any, no name exists."""
        self.asked: list[str] = []
        self.released = threading.Event()
        self._seconds = seconds
        self._real = socket.getaddrinfo
        monkeypatch.setattr(socket, "getaddrinfo", self._look_up)

    def _look_up(self, host: str, *arguments: Any, **options: Any) -> list[Any]:
        if not host.endswith(".test"):
            return self._real(host, *arguments, **options)
        self.asked.append(host)
        self.released.wait(self._seconds)
        if not self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [info for each in self.addresses for info in self._real(each, *arguments, **options)]
