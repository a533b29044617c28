"""`cluster.pods`: hosts NAME-0, NAME-1, ... share one configuration and form a cluster.

A pod with data starts like any node. An empty pod waits here until another pod is ready, and joins
through it. Only pod 0 creates a cluster, and only when every other pod reports that it is empty: a
pod that does not answer may have data. `rafterd.shard.founding` then refuses clients until all pods
have joined. See docs/guides/containers.md.
"""

from __future__ import annotations

import contextlib
import logging
import os
import re
import selectors
import signal
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_kv.client.cluster_status import fetch_status, number_of
from rafter_kv.client.connection import RafterError
from rafter_kv.terminal.output import cell_text
from rafter_storage.data_directory import DataDirectory
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafterd import logs
from rafterd.config.check import listening_ports
from rafterd.config.joining import FOUNDING_POD_FILE
from rafterd.config.loading import Joined
from rafterd.config.schema import Config
from rafterd.multiraft.address import Address
from rafterd.supervisor import join
from rafterd.supervisor.health import FOUNDING_CHECK
from rafterd.supervisor.http_server import HttpRequest, HttpResponse, HttpServer
from rafterd.supervisor.ports import open_listener
from rafterd.supervisor.select_loop import run_once

logger = logging.getLogger(f"rafter.{__name__}")

RETRY_SECONDS: Final = 1.0
PROBE_SECONDS: Final = 2.0
EMPTY: Final = "[-]node failed: {} is empty and waits for a cluster\n"
"""The body of /readyz. Pod 0 compares it, host included, as DNS may lead to another pod."""

_POD_HOST: Final = re.compile(r"([^.]+-)(0|[1-9][0-9]{0,3})((?:\..*)?)")


class NotYet(Exception):
    """The pod must keep waiting, for this reason."""


class EmptyPod:
    """Decides how a pod without data gets into its cluster."""

    def __init__(self, config: Config, environment: Mapping[str, str]) -> None:
        """Raise JoinError if the host name has no ordinal."""
        self._config = config
        self._environment = environment
        self._own = config.peer_address
        name = _POD_HOST.fullmatch(self._own.host)
        if name is None:
            raise join.JoinError(
                f"cluster.pods needs a host name such as rafter-0, not {self._own.host}: "
                "change the host name or set peer.announce_host"
            )
        self._ordinal = int(name[2])
        count = max(config.cluster.pods, self._ordinal)
        self._others = [f"{name[1]}{n}{name[3]}" for n in range(count) if n != self._ordinal]
        self.is_cluster_new = True
        """Whether the cluster that `attempt` has found still waits for its first pods."""

    def attempt(self) -> Joined | None:
        """Return an invitation, or None if this pod is to create the cluster. Raises NotYet."""
        reasons = []
        for host in self._others:
            try:
                address = Address(host, self._config.http.port)
                status, body = _readiness(address, f"?exclude={FOUNDING_CHECK}")
                if status == HTTPStatus.OK:
                    self.is_cluster_new = f"[-]{FOUNDING_CHECK} ".encode() in _readiness(address)[1]
                    return self._join_through(host)
                if body != EMPTY.format(host).encode():
                    reasons.append(f"{host} is not ready")
            except (OSError, HTTPException, RafterError, NotYet) as error:
                reasons.append(f"{host}: {error}")
        if reasons or self._ordinal:
            raise NotYet("; ".join(reasons) or f"{self._others[0]} has not created the cluster")
        self.is_cluster_new = True
        return None

    def _join_through(self, host: str) -> Joined:
        target = Address(host, self._config.client.port)
        with join.admin_client(target, self._config, self._environment) as client:
            nodes = {join.address_of(row).host: row for row in fetch_status(client).nodes}
            if host not in nodes:
                raise NotYet("a node of another cluster answers at this name")
            own = nodes.get(self._own.host)
            if own is None:
                # Joining in order gives pod N of a new cluster the id N + 1.
                if self._ordinal and (before := self._others[self._ordinal - 1]) not in nodes:
                    raise NotYet(f"{before} must join first")
                return self._joined(*join.invite(client, "ADD", str(self._own)))
            node, lost = number_of(own.get("id")), cell_text(own.get("incarnation"))
            if lost:
                # Refused while that incarnation is connected, or if a group needs it for a quorum.
                client.call("RAFTER.REPLACE", node, lost)
                logger.warning(LogEvent("pod replaces its lost data", id=node, incarnation=lost))
            return self._joined(*join.invite(client, "TOKEN", node))

    def _joined(self, token: str, nodes: list[str]) -> Joined:
        """Unlike other nodes that join, a pod knows whether its cluster raises the replication."""
        is_raised = str(self._config.cluster.raise_replication).lower()
        return Joined(token, nodes, {"cluster.raise_replication": is_raised})


def wait_for_cluster(config: Config, environment: Mapping[str, str]) -> None:
    """Return when the node may start; load its configuration again then. Raises JoinError."""
    unlocked = DataDirectory(Path(config.node.data_dir), None, REAL_FILE_SYSTEM)
    if config.cluster.token or os.path.lexists(unlocked.identity_path):
        return
    pod, logged = EmptyPod(config, environment), ""
    logs.configure(config.log.level, config.log.format, {})
    # The first process of a container ignores signals that have no handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    with join.join_errors(), join.empty_directory(config) as directory, answering_probes(config):
        while True:
            try:
                joined = pod.attempt()
                break
            except NotYet as reason:
                if str(reason) != logged:
                    logged = str(reason)
                    logger.info(LogEvent("empty pod waits", reason=logged))
            time.sleep(RETRY_SECONDS)
        if pod.is_cluster_new:
            (directory / FOUNDING_POD_FILE).touch(0o600)
        if joined is None:
            logger.info(LogEvent("all pods are empty, creating a cluster"))
        else:
            join.store_invitation(directory, joined)


@contextlib.contextmanager
def answering_probes(config: Config) -> Iterator[None]:
    """Report live, but empty and not ready. The thread ends with the block, before any fork."""
    empty = EMPTY.format(config.peer_address.host).encode()

    def handle(request: HttpRequest) -> HttpResponse:
        if request.path == "/livez":
            return HttpResponse(HTTPStatus.OK, b"ok\n")
        return HttpResponse(HTTPStatus.SERVICE_UNAVAILABLE, empty)

    def serve() -> None:
        with selector, contextlib.closing(server):
            while not done.is_set():
                run_once(selector, 0.1)
                server.expire()

    listener = open_listener(listening_ports(config)[-1])
    selector, done = selectors.DefaultSelector(), threading.Event()
    server = HttpServer(selector, listener, handle, config.http)
    thread = threading.Thread(target=serve, daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def _readiness(address: Address, query: str = "") -> tuple[int, bytes]:
    with contextlib.closing(HTTPConnection(*address, timeout=PROBE_SECONDS)) as connection:
        connection.request("GET", f"/readyz{query}")
        with connection.getresponse() as response:
            return response.status, response.read(1024)
