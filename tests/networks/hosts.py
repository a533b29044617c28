"""Three hosts in network namespaces, their two networks, and their name servers.

Nodes find each other by name, on a network that has the faults. Clients use another, so they still
reach a node that is cut off. The process that builds all this is the switch of both, and must run
under `UNSHARE`: then nothing touches the machine's own network, and everything ends with it.
"""

import contextlib
import ctypes
import os
import shutil
import socket
import struct
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.cluster.kit import Node

UNSHARE = (
    "unshare", "--net", "--mount", "--propagation", "private",
    "--pid", "--fork", "--kill-child", "--mount-proc",
)  # fmt: skip
NUMBERS = (1, 2, 3)
CLIENT_PORT = 7379
NAME_SERVERS = ("198.51.100.53", "198.51.100.54")
COMMAND_SECONDS = 30.0

_CLONE_NEWNET = 0x40000000
_PEER_PORT, _HTTP_PORT = CLIENT_PORT + 16, CLIENT_PORT + 31
"""As `Node` expects them."""


def why_no_hosts() -> str:
    """Return why there can be no hosts on this machine, or an empty string."""
    if os.geteuid() != 0:
        return "only root can make network namespaces"
    for program in ("unshare", "ip", "tc", "nft"):
        if shutil.which(program) is None:
            return f"{program} is not installed"
    trial = (
        "ip link add switch type bridge && ip link add one type veth peer name other"
        " && tc qdisc add dev one root tbf rate 1mbit burst 16kb latency 50ms"
        " && nft add table ip faults"
    )
    done = subprocess.run([*UNSHARE, "sh", "-c", trial], capture_output=True, text=True)
    return f"no hosts can be made here: {done.stderr.strip()}" if done.returncode else ""


def own_namespaces() -> list[str]:
    """Return what identifies the network and the mounts of this process."""
    return [os.readlink(f"/proc/self/ns/{kind}") for kind in ("net", "mnt")]


def _run(command: str, *more: str) -> None:
    done = subprocess.run(
        [*command.split(), *more], capture_output=True, text=True, timeout=COMMAND_SECONDS
    )
    if done.returncode:
        raise OSError(f"{command}: {done.stderr.strip()}")


def _enter(descriptor: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(descriptor, _CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "setns")


def name_of(number: int) -> str:
    return f"node{number}.rafter.test"


class Host(Node):
    """A node with a network namespace of its own."""

    def __init__(self, number: int, directory: Path, groups: int) -> None:
        initial = ", ".join(f'"{each}@{name_of(each)}:{_PEER_PORT}"' for each in NUMBERS)
        config = f"""
            node = {{ id = {number}, data_dir = "{directory}/n{number}", shards = 1 }}
            client = {{ listen = "0.0.0.0:{CLIENT_PORT}", insecure = true }}
            peer = {{ listen = "0.0.0.0:{_PEER_PORT}", insecure = true }}
            http.listen = "127.0.0.1:{_HTTP_PORT}"
            cluster = {{ groups = {groups}, initial = [{initial}] }}
            storage.segment_bytes = "8MiB"
            snapshot.log_bytes = "1MiB"
        """
        super().__init__(number, directory, CLIENT_PORT, config)
        self.peer_address = f"192.0.2.{number}"
        self.client_address = f"198.51.100.{number}", CLIENT_PORT
        _run(f"ip netns add host{number}")
        self.run("ip link set lo up")
        for network, address in (("peers", self.peer_address), ("clients", self.client_address[0])):
            port = f"{network}{number}"
            _run(f"ip link add {port} type veth peer name {network} netns host{number}")
            _run(f"ip link set {port} master {network} up")
            self.run(f"ip address add {address}/24 dev {network}")
            self.run(f"ip link set {network} up")
        self.run("nft add table ip faults")
        self.run("nft add chain ip faults input { type filter hook input priority 0 ; }")

    @contextlib.contextmanager
    def _entered(self) -> Iterator[None]:
        """Move this thread to the host, with the sockets and processes that it makes."""
        with (
            open("/proc/thread-self/ns/net", "rb") as before,
            open(f"/run/netns/host{self.node}", "rb") as host,
        ):
            _enter(host.fileno())
            try:
                yield
            finally:
                _enter(before.fileno())

    def run(self, command: str) -> None:
        with self._entered():
            _run(command)

    def start(self, *arguments: Any, **options: Any) -> None:
        with self._entered():
            super().start(*arguments, **options)

    def http(self, path: str) -> tuple[int, str]:
        with self._entered():
            return super().http(path)

    def drop(self, match: str = "") -> None:
        """Silently drop the arriving packets of peers that match an expression of nftables."""
        self.run(f'nft add rule ip faults input iifname "peers" {match} drop')

    def drop_from(self, other: "Host") -> None:
        self.drop(f"ip saddr {other.peer_address}")

    def heal(self) -> None:
        """Drop nothing any more."""
        self.run("nft flush chain ip faults input")

    def narrow(self, megabits: int) -> None:
        """Limit what it sends per second to all peers together."""
        self.run(f"tc qdisc add dev peers root tbf rate {megabits}mbit burst 16kb latency 50ms")

    def readdress(self, address: str) -> None:
        """Replace the address at which peers reach it. Its connections get no notice."""
        self.run(f"ip address del {self.peer_address}/24 dev peers")
        self.run(f"ip address add {address}/24 dev peers")
        self.peer_address = address


class Site:
    """The hosts, and name servers that always know their current addresses."""

    def __init__(self, directory: Path, outside: list[str], groups: int) -> None:
        """`outside` is the result of `own_namespaces` in the process that has started this one."""
        if len(outside) != 2 or {*outside} & {*own_namespaces()} or os.getpid() != 1:
            raise RuntimeError(f"hosts change networks and mounts: run under {' '.join(UNSHARE)}")
        self.groups = groups
        self.dead_name_servers: set[str] = set()
        _use_own_name_servers(directory)
        _run("ip link set lo up")
        for network, address in (("peers", "192.0.2.254"), ("clients", "198.51.100.254")):
            _run(f"ip link add {network} type bridge")
            _run(f"ip address add {address}/24 dev {network}")
            _run(f"ip link set {network} up")
        self.hosts = [Host(number, directory, groups) for number in NUMBERS]
        for address in NAME_SERVERS:
            _run(f"ip address add {address}/24 dev clients")
            server = socket.socket(type=socket.SOCK_DGRAM)
            server.bind((address, 53))
            threading.Thread(target=self._serve_names, args=(server,), daemon=True).start()

    def _serve_names(self, server: socket.socket) -> None:
        while True:
            query, client = server.recvfrom(512)
            if server.getsockname()[0] in self.dead_name_servers:
                continue
            question = query[12 : query.index(0, 12) + 5]
            records = [
                b"\xc0\x0c" + struct.pack(">HHIH", 1, 1, 0, 4) + socket.inet_aton(host.peer_address)
                for host in self.hosts
                if question == _question(name_of(host.node))
            ]
            header = query[:2] + struct.pack(">5H", 0x8580, 1, len(records), 0, 0)
            server.sendto(header + question + b"".join(records), client)


def _question(name: str) -> bytes:
    """Return the DNS question for the IPv4 address of a name."""
    return (
        b"".join(bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0\0\1\0\1"
    )


def _use_own_name_servers(directory: Path) -> None:
    """An empty /run takes the names of the hosts, and hides the machine's caches of names."""
    files = {
        Path("/etc/resolv.conf").resolve(): "".join(f"nameserver {x}\n" for x in NAME_SERVERS),
        Path("/etc/nsswitch.conf").resolve(): "hosts: files dns\n",
    }
    _run("mount -t tmpfs tmpfs /run")
    for target, text in files.items():
        if target.is_relative_to("/run"):
            target.parent.mkdir(parents=True, exist_ok=True)
            target.touch()
        (directory / target.name).write_text(text)
        _run("mount --bind", str(directory / target.name), str(target))
