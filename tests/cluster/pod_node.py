"""A rafterd for which the name db-N.test is the address 127.0.0.(N + 1). Set `Node.module`."""

import re
import runpy
import socket
from typing import Any


def _resolve(host: str, *arguments: Any, real: Any = socket.getaddrinfo, **options: Any) -> Any:
    pod = re.fullmatch(r"db-(\d+)\.test", host)
    return real(f"127.0.0.{int(pod[1]) + 1}" if pod else host, *arguments, **options)


if __name__ == "__main__":
    socket.getaddrinfo = _resolve  # type: ignore[assignment]  # it passes all arguments on
    runpy.run_module("rafterd", run_name="__main__")
