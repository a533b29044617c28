"""The first examples work as written, one after another, in one directory and on one host.

Only the host differs from the pages, so ports and data directories collide as for a reader.
"""

import contextlib
import os
import re
import shutil
import subprocess
import sys

import pytest

from rafterd.local_cluster import client_ports
from tests.cluster.manual import ROOT, blocks, network, run_shell
from tests.support.ports import reserve_ranges
from tests.support.waiting import wait_for

ENVIRONMENT = os.environ | {"RAFTERD_STORAGE__SEGMENT_BYTES": str(8 << 20)}
needs_redis_cli = pytest.mark.skipif(
    shutil.which("redis-cli") is None, reason="redis-cli is not installed"
)


def code(page, language="python"):
    text = (ROOT / page).read_text("utf-8")
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)


@contextlib.contextmanager
def running(directory, *arguments, **options):
    command = [sys.executable, "-u", *arguments]
    with subprocess.Popen(command, cwd=directory, env=ENVIRONMENT, text=True, **options) as process:
        try:
            yield process
        finally:
            process.terminate()


def answers(address):
    command = ["redis-cli", "-u", f"redis://{address}", "DBSIZE"]
    return subprocess.run(command, capture_output=True, check=False).stdout == b"0\n"


@needs_redis_cli
@pytest.mark.slow
def test_the_count_of_the_readme_survives_a_killed_node(tmp_path):
    (session,) = code("README.md", "console")
    command, _, expected = session.replace("-i 2", "-i 0.5").partition("\n")
    base = reserve_ranges(0, 2000, 10_000)  # for clients, HTTP and peers
    keyboard, terminal = os.openpty()
    log = tmp_path / "log"
    arguments = "-m", "rafterd.local_cluster", f"--base-port={base}"
    with (
        open(keyboard, "w", buffering=1) as keys,
        log.open("w") as output,
        running(tmp_path, *arguments, stdin=terminal, stdout=output),
    ):
        os.close(terminal)
        for port in client_ports(base):
            wait_for(lambda port=port: answers(f"127.0.0.1:{port}"), "all serve", 60)
        command = command.replace("7679", f"{client_ports(base)[-1]} --no-raw")
        with subprocess.Popen(command.split()[1:], stdout=subprocess.PIPE, text=True) as client:
            first = client.stdout.readline()
            keys.write("kill 2\n")
            assert first + client.stdout.read() == expected
        wait_for(lambda: "[2] ended with status -9" in log.read_text(), "it was killed")


@needs_redis_cli
@pytest.mark.slow
def test_the_first_examples_run_beside_the_server_and_each_other(tmp_path):
    host = network() + "1"

    def saved(name, program):
        program = program.replace("127.0.0.1", host).replace("(port=", f"(host='{host}', port=")
        (tmp_path / f"{name}.py").write_text(program, "utf-8")
        return f"{name}.py"

    def output(program):
        return run_shell(f"python {saved('example', program)}", tmp_path).splitlines()

    def three_nodes(name, program):
        file = saved(name, program)
        nodes = [
            stack.enter_context(running(tmp_path, file, node, stdout=subprocess.PIPE))
            for node in "123"
        ]
        return sorted(int(node.stdout.readline().split()[0]) for node in nodes)

    listeners = {"client": 7379, "peer": 17379, "http": 9379}
    flags = [f"--{name}-listen={host}:{port}" for name, port in listeners.items()]
    with contextlib.ExitStack() as stack:
        stack.enter_context(running(tmp_path, "-m", "rafterd", "--shards=2", *flags))
        wait_for(lambda: answers(f"{host}:7379"), "the server", 60)
        client, tickets = code("README.md")
        assert output(client) == ["b'hello'", "1"]
        assert three_nodes("tickets", tickets) == [1, 2, 3]
        (commands,) = blocks("docs/getting-started.md", "Running one node")
        commands = commands.replace(". .venv/bin/activate", f"export RAFTERCLI_ENDPOINTS={host}")
        assert run_shell(commands, tmp_path).startswith("OK\nhello")
        assert output(code("docs/reference/scripts.md")[0]) == ["5"]
        assert "b'hello'" in output(code("docs/reference/pubsub.md")[0])[1]
        assert output(code("docs/reference/bloom-filters.md")[0]) == []
        assert output(code("docs/guides/objects.md")[0]) == ["blue"]
        assert output(code("docs/guides/classes.md")[0]) == ["100", "ann has only 100", "100"]
        assert three_nodes("first", code("docs/guides/library.md")[0]) == [5, 10, 15]


def test_no_two_library_programs_share_a_port_or_a_data_directory():
    pages = "README.md", *(f"docs/guides/{name}.md" for name in ("objects", "classes", "library"))
    programs = ["".join(code(page)) for page in pages]
    programs += [path.read_text("utf-8") for path in (ROOT / "examples").glob("*.py")]
    for pattern in (r"127\.0\.0\.1:(228\d\d)", r'"data/([a-z]+)'):
        used = [each for program in programs for each in {*re.findall(pattern, program)}]
        assert len(used) == len({*used}) >= len(programs) - 1  # raw_node.py needs neither
