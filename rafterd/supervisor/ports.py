"""Ports of a node: check that they are free, and open the listener of the supervisor."""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import stat
from collections.abc import Iterable

from rafterd.config.check import Port
from rafterd.multiraft.address import Address

HTTP_BACKLOG = 128


class PortError(Exception):
    """A port cannot be used. The text names the key, the address and the reason."""


def check_ports_are_free(ports: Iterable[Port]) -> None:
    """Bind each port for a moment. Raises PortError with a line for each port that is not free.

    The shards bind with SO_REUSEPORT, so two nodes of the same user would share the port and its
    clients without an error. This check binds without SO_REUSEPORT, and finds the other node. It
    reserves nothing: another process can still take the port before the shards bind it.
    """
    problems: list[str] = []
    for port in ports:
        try:
            with contextlib.ExitStack() as stack:
                for listener in _bind(port.address):
                    stack.enter_context(listener)
        except OSError as error:
            problems.append(_describe(port, error))
    if problems:
        raise PortError("\n".join(problems))


def clear_unix_socket(path: str) -> None:
    """Make sure that a Unix socket can be bound at `path`, if that is set. Raises PortError.

    Removes a socket on which nobody listens, but never a live socket or another kind of file.
    """
    if not path:
        return
    try:
        if os.path.lexists(path) and stat.S_ISSOCK(os.lstat(path).st_mode):
            with socket.socket(socket.AF_UNIX) as probe:
                probe.setblocking(False)
                if probe.connect_ex(path) == errno.ECONNREFUSED:
                    os.unlink(path)
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(path)
        os.unlink(path)
    except OSError as error:
        reason = error.strerror or str(error)
        if error.errno == errno.EADDRINUSE:
            reason = "another process listens there, or the file is not a socket"
        raise PortError(f"client.unixsocket: cannot listen on {path}: {reason}") from error


def open_listener(port: Port) -> socket.socket:
    """Return a non-blocking socket that listens on a port. Raises PortError."""
    try:
        listener, *others = _bind(port.address)
        for other in others:
            other.close()
        listener.listen(HTTP_BACKLOG)
    except OSError as error:
        raise PortError(_describe(port, error)) from error
    listener.setblocking(False)
    return listener


def _bind(address: Address) -> list[socket.socket]:
    """Bind one socket to each address of a host."""
    bound: list[socket.socket] = []
    infos = socket.getaddrinfo(
        address.host, address.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
    )
    try:
        for family, kind, protocol, _name, sockaddr in dict.fromkeys(infos):
            listener = socket.socket(family, kind, protocol)
            bound.append(listener)
            # Connections of the last run may still be in TIME_WAIT. They must not block the port.
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if family == socket.AF_INET6:
                listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            listener.bind(sockaddr)
    except OSError:
        for listener in bound:
            listener.close()
        raise
    return bound


def _describe(port: Port, error: OSError) -> str:
    if isinstance(error, socket.gaierror):
        reason = f"the host name cannot be resolved: {error.strerror}"
    elif error.errno == errno.EADDRINUSE:
        reason = "the port is in use by another process"
    elif error.errno == errno.EADDRNOTAVAIL:
        reason = "the address does not belong to this machine"
    elif error.errno == errno.EACCES:
        reason = "ports below 1024 need a privilege that this process does not have"
    else:
        reason = os.strerror(error.errno or 0)
    return f"{port.key}: cannot listen on {port.address} ({port.purpose}): {reason}"
