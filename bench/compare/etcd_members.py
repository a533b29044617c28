"""etcd as it comes: three members with default settings, each of which syncs before it votes."""

from __future__ import annotations

import contextlib
import http.client
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from bench.compare.failover import Leader
from bench.compare.members import Processes
from tests.support.ports import HOST, free_ports
from tests.support.waiting import wait_for

MEMBERS = 3


class EtcdMembers(Processes):
    """Members 0 to 2, each with a port for clients and one for the others."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        base = free_ports(2 * MEMBERS)
        self._ports = [base + 2 * member for member in range(MEMBERS)]
        self.addresses = [f"{HOST}:{port}" for port in self._ports]

    def start_all(self) -> None:
        """Start the members and wait until each knows a leader."""
        peers = [f"http://{HOST}:{port + 1}" for port in self._ports]
        initial = ",".join(f"m{member}={url}" for member, url in enumerate(peers))
        for member, address in enumerate(self.addresses):
            clients = f"http://{address}"
            # It keeps old values, and by default takes no more writes when it has 2 GiB of them.
            self.start(member, [
                "etcd", "--name", f"m{member}", "--data-dir", f"m{member}",
                "--listen-client-urls", clients, "--advertise-client-urls", clients,
                "--listen-peer-urls", peers[member], "--initial-advertise-peer-urls", peers[member],
                "--initial-cluster", initial, "--quota-backend-bytes", str(8 << 30),
            ])  # fmt: skip
        for member in range(MEMBERS):
            wait_for(lambda member=member: self._status(member).get("leader"), "etcd has a leader")  # type: ignore[misc]  # mypy infers no lambda with defaults

    def load(self) -> list[str]:
        """Return the load generator's options. It connects to the leader, which is fastest."""
        return ["-protocol", "etcd", "-addresses", self.addresses[self._leader()]]

    def leader_of(self, key: bytes) -> Leader:  # noqa: ARG002 - one leads them all
        """Return the member that leads a key."""
        leader = self._leader()
        others = [self.addresses[member] for member in self.running if member != leader]
        return Leader(others, lambda: self.kill(leader))

    def _leader(self) -> int:
        for member in self.running:
            status = self._status(member)
            if status and status["leader"] == status["header"]["member_id"]:
                return member
        raise RuntimeError("no member of etcd says that it leads")

    def _status(self, member: int) -> dict[str, Any]:
        """Ask a member for its state; empty if it does not answer."""
        self.check()
        connection = http.client.HTTPConnection(HOST, self._ports[member], timeout=5)
        try:
            connection.request("POST", "/v3/maintenance/status", "{}")
            response = connection.getresponse()
            answer = json.loads(response.read())
        except (OSError, http.client.HTTPException, ValueError):
            return {}
        finally:
            connection.close()
        return answer if response.status == http.client.OK else {}


@contextlib.contextmanager
def running_etcd(directory: Path) -> Iterator[EtcdMembers]:
    """Run etcd for the length of a with statement."""
    members = EtcdMembers(directory)
    try:
        members.start_all()
        yield members
    finally:
        members.stop()
