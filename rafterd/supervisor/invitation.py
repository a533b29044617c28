"""Asks the endpoints of a gateway for an invitation, all at once, until one gives it."""

from __future__ import annotations

import contextlib
import logging
import queue
import threading
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

import msgspec

from rafter_core.log_event import LogEvent
from rafter_kv.client.client import Client
from rafter_kv.client.connection import RafterError, ServerError
from rafter_transport.peer_log import PeerLog
from rafterd import __version__
from rafterd.config.inherited import INHERITED_KEYS, NEEDS_CERTIFICATES
from rafterd.config.schema import Config
from rafterd.config.secret_file import LOGIN_ADVICE
from rafterd.multiraft.address import Address
from rafterd.supervisor.join import JoinError, admin_client, join_errors

logger = logging.getLogger(f"rafter.{__name__}")

ANSWER_SECONDS: Final = 3.0
RETRY_SECONDS: Final = 0.25
_DENIALS: Final = ("NOAUTH", "WRONGPASS", "NOPERM", "DENIED")


class Invitation(NamedTuple):
    """Settings as texts: those that identify the gateway, and the defaults from a node's files."""

    identity: dict[str, str]
    inherited: dict[str, str]
    needs_certificates: bool = False

    def check(self, config: Config) -> None:
        """Raise JoinError if the gateway would admit clients that the nodes refuse."""
        is_open = config.gateway.tcp and not config.client.tls_ca
        if self.needs_certificates and config.gateway.require_certificates and is_open:
            raise JoinError(
                "the nodes admit only clients with certificates: set client.tls_ca here too, use "
                "client.unixsocket with gateway.tcp = false, or admit clients without "
                "certificates with gateway.require_certificates = false"
            )


def wait_for_invitation(config: Config, environment: Mapping[str, str]) -> Invitation:
    """Return the first invitation. Raises JoinError if all endpoints deny the credentials.

    See also `Invitation.check`. A thread that waits for a silent endpoint may outlive the call by
    ANSWER_SECONDS.
    """
    clients = _make_clients(config, environment)
    answers: queue.SimpleQueue[tuple[str, Invitation | Exception]] = queue.SimpleQueue()
    is_done, log, denying = threading.Event(), PeerLog(logger), set[str]()

    def keep_asking(endpoint: str) -> None:
        while not is_done.is_set():
            answers.put((endpoint, _ask(clients[endpoint])))
            is_done.wait(RETRY_SECONDS)

    for endpoint in clients:
        threading.Thread(target=keep_asking, args=[endpoint], daemon=True).start()
    try:
        while True:
            endpoint, answer = answers.get()
            if isinstance(answer, Invitation):
                answer.check(config)
                return answer
            code = answer.code if isinstance(answer, ServerError) else type(answer).__name__
            (denying.add if code in _DENIALS else denying.discard)(endpoint)
            reason = f"{answer}; {LOGIN_ADVICE}" if code in _DENIALS else str(answer)
            if len(denying) == len(clients):
                raise JoinError(f"{endpoint}: {reason}")
            log.report(endpoint, code, LogEvent("gateway waits", endpoint=endpoint, reason=reason))
    finally:
        is_done.set()


def ask_endpoints(
    config: Config, environment: Mapping[str, str], on_invited: Callable[[], None]
) -> None:
    """Ask each endpoint once, on a thread of its own. Report each invitation there."""

    def ask(client: Client) -> None:
        if isinstance(_ask(client), Invitation):
            on_invited()

    with contextlib.suppress(JoinError):  # a file for TLS may be unreadable for the moment
        for client in _make_clients(config, environment).values():
            threading.Thread(target=ask, args=[client], daemon=True).start()


def _make_clients(config: Config, environment: Mapping[str, str]) -> dict[str, Client]:
    with join_errors():
        return {
            text: admin_client(Address.parse(text), config, environment, ANSWER_SECONDS)
            for text in config.gateway.endpoints
        }


def parse_invitation(reply: object) -> Invitation:
    """Read the reply to RAFTER.NODE GATEWAY. Raises ValueError."""
    _, token, seeds, settings = msgspec.convert(reply, tuple[int, bytes, list[bytes], list[bytes]])
    identity = {"cluster.token": token.decode(), "cluster.join": b",".join(seeds).decode()}
    pairs = (each.decode().partition("=") for each in settings)
    inherited = {key: text for key, _, text in pairs if key in INHERITED_KEYS}
    return Invitation(identity, inherited, NEEDS_CERTIFICATES in settings)


def _ask(client: Client) -> Invitation | Exception:
    try:
        with client:
            reply = client.call("RAFTER.NODE", "GATEWAY", __version__, read_only=True)
        return parse_invitation(reply)
    except (RafterError, OSError, ValueError, msgspec.MsgspecError) as error:
        return error
