"""The Flask example on three nodes of four workers, operated as the library's guide says."""

import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest

from tests.support.ports import free_ports
from tests.support.waiting import wait_for

ROOT = Path(__file__).parents[3]
GUIDE = (ROOT / "docs/guides/library-operations.md").read_text("utf-8")
NODES = (1, 2, 3)


class Site:
    def __init__(self, path):
        self.path, self.port, self.processes, self.notes = path, free_ports(7), {}, {}

    def spawn(self, name, node, *arguments):
        peers = ",".join(f"127.0.0.1:{self.port + 3 + each}" for each in NODES)
        own = {"NODE": str(node), "PEERS": peers, "PYTHONPATH": str(ROOT / "examples")}
        own["HOME"] = own["XDG_RUNTIME_DIR"] = str(self.path)
        self.processes[name, node] = subprocess.Popen(
            [sys.executable, "-m", name, *arguments],
            cwd=self.path,
            env=os.environ | own,
            process_group=0,
        )

    def start(self, *nodes):
        for node in nodes:
            self.spawn("flask_notes", node)

    def kill(self, node, name="flask_notes"):
        process = self.processes.pop((name, node))
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    def wipe(self, *nodes):
        for node in nodes:
            self.kill(node)
            shutil.rmtree(self.path / f"data/notes-{node}")

    def workers(self, node):
        pid = self.processes["gunicorn", node].pid
        listed = subprocess.run(["pgrep", "-P", str(pid)], capture_output=True, check=False)
        return {*listed.stdout.split()}

    def request(self, node, path, data=None):
        url = f"http://127.0.0.1:{self.port + node}{path}"
        request = urllib.request.Request(url, data, method="PUT" if data else "GET")
        try:
            with urllib.request.urlopen(request, timeout=30) as reply:
                return json.load(reply)
        except urllib.error.HTTPError as error:
            error.close()
            return error.code
        except OSError:
            return None

    def put(self, node, name):
        self.notes[name] = name
        return self.request(node, f"/notes/{name}", name.encode()) == {}

    def check(self, step, nodes=NODES):
        for node in nodes:
            wait_for(lambda node=node: self.put(node, f"{step}-{node}"), f"a write ({step})", 60)
            assert self.request(node, "/notes") == self.notes

    def run(self, line):
        assert line in GUIDE
        command = [sys.executable, "-m", *shlex.split(line)]
        return subprocess.run(
            command, cwd=self.path, input="y\n", text=True, stdout=subprocess.PIPE, check=False
        )

    def status(self):
        return self.run("rafterd library status --socket data/notes-1/socket").stdout

    def compare_replicas(self):
        wait_for(lambda: " 1,2,3" in self.status(), "three voters", 60)
        checked = self.run("rafterd library check 1 --socket data/notes-1/socket")
        assert (checked.returncode, checked.stdout.split()[-1]) == (0, "1,2,3")


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    site.start(*NODES)
    for node in NODES:
        bind = f"--bind=127.0.0.1:{site.port + node}"
        site.spawn("gunicorn", node, "--workers=4", "--preload", bind, "flask_notes:app")
    yield site
    for name, node in [*site.processes]:
        site.kill(node, name)


def test_notes_survive_a_reload_a_kill_a_wiped_disk_and_quorum_loss(site):
    site.check("start")
    site.compare_replicas()

    before = site.workers(1)
    site.processes["gunicorn", 1].send_signal(signal.SIGHUP)

    def is_reloaded():
        assert site.put(1, f"reload-{len(site.notes)}")
        return len(workers := site.workers(1)) == 4 and not workers & before

    wait_for(is_reloaded, "four new workers", 60)

    site.kill(2)
    site.check("killed", (1, 3))
    site.start(2)
    site.check("restarted")

    site.wipe(3)
    site.start(3)
    wait_for(lambda: "node 3 has lost its data" in site.status(), "a warning", 60)
    site.run("rafterd library replace-node 3 --socket data/notes-1/socket").check_returncode()
    site.check("replaced")
    site.compare_replicas()

    site.wipe(2, 3)
    site.kill(1)
    recover = "rafterd library recover --data-dir data/notes-1/rafter"
    assert site.run(recover).returncode == 2
    site.run(f"{recover} --lost 2 --lost 3").check_returncode()
    site.start(1)
    site.check("recovered", (1,))
    site.start(2, 3)
    site.compare_replicas()
    site.kill(1)
    site.check("complete", (2, 3))
