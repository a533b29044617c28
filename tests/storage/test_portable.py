"""The library without the calls that only Linux has."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.ports import free_ports

ROOT = Path(__file__).parents[2]

HIDING = """
import asyncio, errno, fcntl, os, select, selectors, socket, ssl, stat, struct, sys, sysconfig, time
sysconfig.get_paths()
for module, names in {
    os: "O_DIRECT O_TMPFILE O_PATH O_NOATIME RWF_DSYNC fdatasync posix_fallocate posix_fadvise "
    "pwritev preadv sched_getaffinity sched_setaffinity memfd_create eventfd pidfd_open pipe2 "
    "getrandom splice copy_file_range",
    time: "CLOCK_BOOTTIME",
    socket: "SO_PEERCRED MSG_NOSIGNAL TCP_INFO TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_QUICKACK TCP_CORK",
    fcntl: "F_ADD_SEALS",
    select: "epoll",
}.items():
    for name in names.split():
        vars(module).pop(name, None)
os.process_cpu_count = os.cpu_count  # as Python 3.13 defines it without sched_getaffinity
selectors.DefaultSelector = selectors.PollSelector
sys.platform = "darwin"

def fchmod(descriptor, mode, real=os.fchmod):
    if stat.S_ISSOCK(os.fstat(descriptor).st_mode):
        raise OSError(errno.EINVAL, "not for sockets")
    real(descriptor, mode)
os.fchmod = fchmod
"""

FULL_SYNC = """
calls, failure = [], 0
def control(descriptor, command):
    assert command == 51
    calls.append("full")
    if failure:
        raise OSError(failure, os.strerror(failure))
fcntl.F_FULLFSYNC, fcntl.fcntl, os.fsync = 51, control, lambda _: calls.append("fsync")
"""


def run(program, *arguments):
    command = [sys.executable, "-c", HIDING + program, *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, check=False, cwd=ROOT)


def passes(program, *arguments):
    done = run(program, *arguments)
    assert (done.returncode, "Traceback" in done.stderr) == (0, False), done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("starts", [1, pytest.param(2, marks=pytest.mark.long)])
def test_nodes_replicate_and_serve_a_client(tmp_path_factory, starts):
    program = """
from pathlib import Path
from rafterd import NodeClient, NodeConfig, SyncNode
from tests.daemon.multiraft.machines import Counter

path, port = Path(sys.argv[1]), int(sys.argv[2])
peers = {node: f"127.0.0.1:{port + node - 1}" for node in (1, 2)}
for total in range(1, int(sys.argv[3]) + 1):
    one, two = (
        SyncNode(NodeConfig(
            node_id=n, peers=peers, data=path / str(n), socket=path / f"s{n}", tick_seconds=0.01
        ))
        for n in peers
    )
    with one, two, NodeClient(path / "s1") as client:
        groups = [node.open_group(1, Counter) for node in (one, two)]
        assert client.group(1).propose(b"1", timeout=30) == total
        assert groups[1].read("value", timeout=30) == total
        groups[0].snapshot()
        assert (path / "s1").stat().st_mode & 0o777 == 0o600
"""
    passes(program, tmp_path_factory.mktemp("posix"), free_ports(2), starts)


@pytest.mark.long
def test_the_simulator_runs():
    passes("""
from rafterd.testing import simulate
from tests.daemon.testing.faulty import Store, commands
simulate(Store, commands, seeds=range(3))
""")


def test_the_calls_of_macos_are_used_where_they_exist(tmp_path):
    program = """
from pathlib import Path
from rafter_storage import RealFileSystem, portable

files, path = RealFileSystem(), Path(sys.argv[1])
descriptor = files.open(path / "file", os.O_RDWR | os.O_CREAT)
files.sync_data(descriptor)
files.sync_directory(path)
assert calls == ["full", "full"]
failure = errno.ENOTSUP
files.sync_data(descriptor)
assert calls[2:] == ["full", "fsync"]

def fails(call, *arguments):
    try:
        call(*arguments)
    except OSError as error:
        return error.errno

failure = errno.EIO
assert fails(files.sync_data, descriptor) == errno.EIO and calls[4:] == ["full"]

assert files.pwritev(descriptor, [b"a", memoryview(b"b")], 0) == 2
files.allocate(descriptor, 4)
files.allocate(descriptor, 1)
assert files.pread(descriptor, 9, 0) == b"ab\\0\\0"
assert fails(files.allocate, descriptor, 1 << 62) == errno.ENOSPC

class Connection:
    def getsockopt(self, level, option, size):
        assert (level, option, size) == (0, 1, 76)
        return struct.pack("II", 0, 501).ljust(size, b"\\7")

socket.LOCAL_PEERCRED = 1
assert portable.peer_user(Connection()) == 501
"""
    passes(FULL_SYNC + program, tmp_path)


@pytest.mark.slow
def test_the_server_says_that_it_needs_linux(tmp_path):
    done = run("from rafterd.main import main; main()", "--data-dir", tmp_path / "data")
    assert (done.returncode, "the server needs Linux" in done.stderr) == (1, True), done.stderr
    assert not (tmp_path / "data").exists()
