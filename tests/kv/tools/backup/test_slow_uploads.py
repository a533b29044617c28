"""The timeout of an upload applies to each block, so that a slow link is enough."""

from __future__ import annotations

import os
import socket
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from rafter_kv.tools.backup.file_store import file_store
from tests.support.ports import HOST
from tests.support.s3_server import s3_environment

pytest.importorskip("boto3", reason="boto3 is not installed: pip install '.[s3]'")


def test_no_single_timeout_covers_a_whole_object(monkeypatch: pytest.MonkeyPatch) -> None:
    """The timeout of `sendall` covers all that it is given, whatever the progress."""
    data, received, sizes = os.urandom(4 << 20), list[bytes](), list[int]()

    class Storage(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_PUT(self) -> None:
            received.append(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response(200)
            self.send_header("Connection", "close")
            self.end_headers()

    def sendall(connection: socket.socket, block: bytes) -> None:
        sizes.append(len(block))
        original(connection, block)

    original = socket.socket.sendall
    monkeypatch.setattr(socket.socket, "sendall", sendall)
    with HTTPServer((HOST, 0), Storage) as storage:
        threading.Thread(target=storage.handle_request, daemon=True).start()
        for name, value in s3_environment(storage.server_port).items():
            monkeypatch.setenv(name, value)
        with file_store("s3://backups/folder").write("file") as file:
            file.write(data)
    assert received == [data]
    assert max(sizes) <= 1 << 20
