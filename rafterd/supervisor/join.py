"""`rafterd --join`: asks a running cluster for an invitation, and stores it in the data directory.

The request is that of `rafter-cli node add`, so the secret is the password of a user. Whatever can
be checked is checked first, so that a mistake leaves no invited node in the cluster.
"""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import msgspec

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import Record, fetch_status, number_of
from rafter_kv.client.connection import RafterError, ServerError
from rafter_kv.client.url import parse_servers
from rafter_kv.terminal.output import cell_text
from rafter_kv.tools.cli.options import Settings
from rafter_storage.data_directory import DataDirectory
from rafter_storage.errors import StorageError
from rafterd.config.check import listening_ports
from rafterd.config.loading import JOINED_FILE, Joined, LoadedConfig
from rafterd.config.schema import Config
from rafterd.config.secret_file import (
    PasswordError,
    SecretFileError,
    own_login,
    with_password,
    write_secret_file,
)
from rafterd.multiraft.address import Address
from rafterd.supervisor.ports import PortError, check_ports_are_free

TIMEOUT_SECONDS = 15.0
_FAILURES = (
    RafterError, StorageError, PortError, PasswordError, SecretFileError, OSError, ValueError,
    msgspec.MsgspecError,
)  # fmt: skip


class JoinError(Exception):
    """The node cannot join. The text has the reason, and no secret."""


def join_cluster(
    target: Address, load: Callable[[dict[str, str]], LoadedConfig], environment: Mapping[str, str]
) -> None:
    """Join through a client address, unless the node has joined before. Raises JoinError.

    `load` returns the configuration with further settings.
    """
    config, origins = load({})
    if config.cluster.token:
        return
    with join_errors():
        host = _own_host(target)
        defaults = {
            key: text if key in origins else str(Address(host, Address.parse(text).port))
            for key, text in (
                ("peer.listen", config.peer.listen),
                ("client.listen", config.client.listen),
            )
        }
        config = load(defaults).config
        for name, section in (("peer", config.peer), ("client", config.client)):
            if section.insecure and origins[f"{name}.insecure"] == "command line":
                defaults[f"{name}.insecure"] = "true"
        peer = config.peer
        own = peer.announce_host or (host if peer.address.is_wildcard else peer.host)
        address = Address(own, config.peer_address.port)
        with empty_directory(config) as directory:
            with admin_client(target, config, environment) as client:
                token, nodes = _invitation(client, address, Address(host, 0))
            store_invitation(directory, Joined(token, nodes, defaults))


@contextlib.contextmanager
def empty_directory(config: Config) -> Iterator[Path]:
    """Lock the data directory, and check that it has no data and that the ports are free."""
    directory = DataDirectory.acquire(Path(os.path.realpath(config.node.data_dir)))
    try:
        if os.path.lexists(directory.identity_path):
            raise JoinError(f"{directory.path} has data: move it away, or leave --join out")
        check_ports_are_free(listening_ports(config))
        yield directory.path
    finally:
        directory.release()


def store_invitation(directory: Path, joined: Joined) -> None:
    """Write the file from which later starts take the node's identity."""
    path = str(directory / JOINED_FILE)
    write_secret_file(path, path, msgspec.json.encode(joined))


@contextlib.contextmanager
def join_errors() -> Iterator[None]:
    """Turn the expected failures of a join into JoinError."""
    try:
        yield
    except _FAILURES as error:
        if isinstance(error, ServerError) and error.code == "NOAUTH":
            raise JoinError("the cluster needs a password: set RAFTERCLI_PASSWORD") from error
        raise JoinError(str(error)) from error


def _own_host(target: Address) -> str:
    """Return the address from which this machine reaches the target."""
    with socket.create_connection(target, TIMEOUT_SECONDS) as connection:
        return str(connection.getsockname()[0])


def admin_client(
    target: Address,
    config: Config,
    environment: Mapping[str, str],
    timeout_seconds: float = TIMEOUT_SECONDS,
) -> Client:
    """Return a client with the variables of rafter-cli, or else the node's own credentials."""
    settings, own = Settings(), config.client
    settings.endpoints = parse_servers(str(target))[0]
    settings.timeout_seconds = timeout_seconds
    settings.user, password = own_login(with_password(config), environment)
    settings.password = password or None
    settings.tls = own.has_tls
    authority = config.peer.tls_ca if own.has_tls else None
    settings.tls_cacert = environment.get("RAFTERCLI_CACERT", authority)
    settings.tls_cert = environment.get("RAFTERCLI_CERT")
    settings.tls_key = environment.get("RAFTERCLI_KEY")
    return settings.client()


def _invitation(client: Client, own: Address, route: Address) -> tuple[str, list[str]]:
    """Return a token and the nodes to join. A node at a known address keeps its id."""
    if own.is_loopback and not route.is_loopback:
        raise JoinError(f"other machines cannot reach {own}: set --peer-listen")
    request: tuple[str, str | int] = "ADD", str(own)
    for row in fetch_status(client).nodes:
        node, address = number_of(row.get("id")), address_of(row)
        if not route.is_loopback and (address.is_loopback or address.is_wildcard):
            raise JoinError(f"node {node} advertises {address}: restart it with --peer-listen")
        if address == own:
            request = "TOKEN", node
    return invite(client, *request)


def address_of(row: Record) -> Address:
    """Return the peer address in a node's row of the cluster status."""
    host, _, port = cell_text(row.get("address")).rpartition(":")
    return Address(host, int(port))


def invite(client: Client, action: str, argument: str | int) -> tuple[str, list[str]]:
    """Send RAFTER.NODE ADD or TOKEN; return the token and the nodes to join."""
    reply = client.call("RAFTER.NODE", action, argument)
    _, token, nodes = msgspec.convert(reply, tuple[int, bytes, list[bytes]])
    return token.decode(), [item.decode() for item in nodes]
