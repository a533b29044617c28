"""A Flask application on a replicated SQLite database. For NODE = 1, 2 and 3, run both:

NODE=1 python flask_notes.py
NODE=1 gunicorn --workers 4 --preload --bind 127.0.0.1:8081 flask_notes:app

Then: curl -X PUT -d hello 127.0.0.1:8081/notes/first; curl 127.0.0.1:8082/notes
"""

import contextlib
import json
import logging
import os
import signal
from pathlib import Path

from flask import Flask, request
from sqlite_store import Database

from rafterd import GroupFailed, NodeClient, NodeConfig, NotExecuted, OutcomeUnknown, SyncNode

ME = int(os.environ["NODE"])
ADDRESSES = os.environ.get("PEERS", "127.0.0.1:22854,127.0.0.1:22864,127.0.0.1:22874")
DIRECTORY = Path(f"data/notes-{ME}")
SOCKET = DIRECTORY / "socket"

app = Flask(__name__)
app.config["MAX_CONTENT_LENGTH"] = 1 << 20
notes = NodeClient(SOCKET).group(1)


@app.put("/notes/<name>")
def put_note(name):
    statement = ["REPLACE INTO notes VALUES (?, ?)", [name, request.get_data(as_text=True)]]
    error = notes.propose(json.dumps(statement).encode())
    return ({"error": error}, 400) if error else {}


@app.get("/notes")
def list_notes():
    return dict(notes.read(["SELECT name, text FROM notes"]))


@app.errorhandler(NotExecuted)
@app.errorhandler(OutcomeUnknown)
def unavailable(error):
    return {"error": str(error)}, 503  # both routes are idempotent, so clients may retry


class Notes(Database):
    def connect(self):
        connection = super().connect()
        connection.execute("CREATE TABLE IF NOT EXISTS notes (name TEXT PRIMARY KEY, text TEXT)")
        return connection


def run_node():
    DIRECTORY.mkdir(parents=True, exist_ok=True)
    peers = dict(enumerate(ADDRESSES.split(","), 1))
    config = NodeConfig(node_id=ME, peers=peers, data=DIRECTORY / "rafter", socket=SOCKET)
    with SyncNode(config) as node:
        try:
            node.create_group(1, lambda: Notes(DIRECTORY / "notes.sqlite"), threaded=True)
        except GroupFailed as error:
            print(error, flush=True)  # keep running for `rafterd library rebuild`
        for event in node.events():
            print(event, flush=True)


if __name__ == "__main__":
    logging.basicConfig()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with contextlib.suppress(KeyboardInterrupt):
        run_node()
