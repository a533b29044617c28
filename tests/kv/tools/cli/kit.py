"""Runs `rafter-cli` as a process, against a server with scripted replies."""

from __future__ import annotations

import os
import pty
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.kv.resp_server import RespServer, encode
from tests.support import warm
from tests.support.waiting import wait_for

STATUS = {
    "nodes": [{"id": 1, "address": "10.0.0.1:17379", "client": "10.0.0.1:7379", "state": "up"}],
    "shards": [{"node": 1, "shard": 0, "state": "serving", "cpu_seconds": 1.25}],
    "groups": [
        {"group": 1, "slots": "0-16383", "members": [1], "leader": 1, "term": 7, "replicas": []}
    ],
}


def environment(endpoints: str = "", **more: str) -> dict[str, str]:
    """Return an environment without whatever the machine's own says about terminals."""
    kept = {name: os.environ[name] for name in ("PATH", "HOME") if name in os.environ}
    root = str(Path(__file__).parents[4])
    result = {**kept, "PYTHONPATH": root, "LANG": "C.UTF-8", "TERM": "xterm-256color", **more}
    return {**result, "RAFTERCLI_ENDPOINTS": endpoints} if endpoints else result


def run(
    server: RespServer | str, *arguments: str | bytes, stdin: bytes = b"", **more: str
) -> subprocess.CompletedProcess[bytes]:
    """Run rafter-cli against `server`."""
    endpoints = server if isinstance(server, str) else str(server.endpoint)
    surroundings = environment(endpoints, **more)
    return warm.run("rafter_kv.cli", *arguments, stdin=stdin, environment=surroundings)


def run_on_terminal(server: RespServer, *arguments: str, **more: str) -> tuple[int, str]:
    """Run rafter-cli with output and errors on a pseudo terminal; return exit code and both."""
    ours, theirs = pty.openpty()
    surroundings = environment(str(server.endpoint), COLUMNS="200", **more)
    process = warm.start(
        "rafter_kv.cli", *arguments, stdout=theirs, stderr=theirs, environment=surroundings
    )
    os.close(theirs)
    output = b""
    while True:
        try:
            data = os.read(ours, 65536)
        except OSError:  # the other side is closed
            break
        if not data:
            break
        output += data
    os.close(ours)
    return process.wait(timeout=60), output.decode().replace("\r\n", "\n")


def import_piped(server: RespServer, data: bytes) -> int:
    """Import a small file through a pipe; return the exit code."""
    reading, writing = os.pipe()
    os.write(writing, data)
    os.close(writing)
    surroundings = environment(str(server.endpoint))
    process = warm.start("rafter_kv.cli", "import", "-", stdin=reading, environment=surroundings)
    os.close(reading)
    return process.wait(timeout=60)


@contextmanager
def following(endpoints: str, url: str, log: Path, *options: str) -> Iterator[Any]:
    """Follow a server during the block, and then finish with success."""
    with log.open("wb") as file:
        process = warm.start(
            "rafter_kv.cli",
            "import",
            "--follow",
            url,
            *options,
            stdout=file,
            stderr=file,
            environment=environment(endpoints),
        )
    try:
        wait_for(lambda: re.search("ready for cutover|Error", log.read_text()), "it is ready")
        assert "Error" not in log.read_text()
        yield process
        process.send_signal(signal.SIGTERM)
        assert process.wait(timeout=60) == 0, log.read_text()
    finally:
        if process.poll() is None:
            process.kill()


def node_row(number: int, **more: Any) -> dict[str, Any]:
    row = {"id": number, "state": "up", "stage": "serving", "zone": "", "replicas": 2}
    return {**row, "address": f"h:{number}", "version": "1", "incarnation": "ab", **more}


def group_row(number: int, *members: int, **more: Any) -> dict[str, Any]:
    replicas = [{"node": member, "keys": 100 * number} for member in members]
    row = {"group": number, "members": list(members), "preferred": members[0]}
    row["usable"] = list(members)
    return {**row, "leader": members[0], "moving": 0, "replicas": replicas, **more}


def answer_status(server: RespServer, *replies: dict[str, Any]) -> None:
    """Answer with each reply once, and with the last one from then on."""
    left = list(replies)

    def status(_: object) -> bytes:
        reply = left.pop(0) if len(left) > 1 else left[0]
        return encode({**STATUS, "replication": 2, "balanced": 1, **reply}, resp3=True)

    server.handlers[b"RAFTER.STATUS"] = status


def asked(server: RespServer) -> list[list[bytes]]:
    seen: list[list[bytes]] = []

    def change(command: list[bytes]) -> bytes:
        seen.append(command)
        return b"+OK\r\n"

    server.handlers[b"RAFTER.NODE"] = change
    return seen
