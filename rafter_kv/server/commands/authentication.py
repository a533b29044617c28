"""The password of a server: how AUTH and HELLO … AUTH are answered, and how guessing is slowed.

The right password is answered at once. A wrong password is answered after a delay that doubles with
each failure on the same connection; the connection is not read meanwhile. Other connections do not
wait. After a login as a user who may do everything there is no delay: nothing is left to guess.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_core.sessions.completion import deliver
from rafter_kv.data.command_spec import Trait
from rafter_kv.results import OK, SYNTAX_ERROR
from rafter_kv.server.commands.client_line import log_refusal
from rafter_kv.server.commands.local_command import NO_SCRIPT, server_commands
from rafter_kv.server.front_end.acl.user import DEFAULT_USER, EVERYTHING, User
from rafter_kv.server.front_end.connection_state import Event
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING
from rafter_kv.server.front_end.wait_reasons import WaitReason

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection, FrontEnd

_WAIT_SECONDS_MIN: Final = 0.1
_DOUBLINGS_MAX: Final = 5

_WRONG_CREDENTIALS: Final = "-WRONGPASS invalid username-password pair or user is disabled."
_NOT_CONFIGURED: Final = (
    "-ERR AUTH <password> called without any password configured for the default user. "
    "Are you sure your configuration is correct?"
)
DENIED: Final = (
    "-DENIED rafter is running in protected mode: the default user has no password, so only "
    "clients on the loopback interface may use it. Set client.requirepass_file and reload the "
    "node, or require client certificates with client.tls_ca. To give full access to anyone who "
    "reaches this port, set client.insecure = true."
)
_LOOPBACK: Final = ("127.", "[::1]:", "[::ffff:127.")

local: Final = server_commands(group="connection")


def user_without_login(front_end: FrontEnd) -> User | None:
    """Return the user of a new connection, or None if it has to log in."""
    user = front_end.clients.users.get(DEFAULT_USER)
    if user is None:
        return EVERYTHING if front_end.password is None else None
    return user if user.is_on and user.needs_no_password else None


def is_denied(front_end: FrontEnd, peer_address: str) -> bool:
    """Return whether protected mode applies to a client: it must then log in with a password.

    That of the default user can be removed at any time, so ask before every login.
    """
    if peer_address.startswith(_LOOPBACK) or peer_address.endswith(":0"):  # or a Unix socket
        return False
    is_open = user_without_login(front_end) is not None
    return is_open and front_end.configuration().get("protected-mode") == "yes"


def unless_denied(connection: ClientConnection, error: str) -> str:
    """Return an error about the login, or DENIED if protected mode is its cause."""
    return DENIED if is_denied(connection.front_end, connection.peer_address) else error


@local(b"AUTH", -2, (*NO_SCRIPT, "fast", "no_auth", "allow_busy"), "1.0.0",
       "Authenticates the connection.", traits=Trait.LOGS_IN,
       differs="Failed logins of an unauthenticated client are delayed by 0.1 s, doubling up to "
               "3.2 s.")  # fmt: skip
def answer_auth(connection: ClientConnection, command: list[bytes]) -> Result:
    """Answer AUTH [user] password."""
    if len(command) > 3:
        return SYNTAX_ERROR
    if len(command) == 2:
        if user_without_login(connection.front_end) is not None:
            return unless_denied(connection, _NOT_CONFIGURED)
        return log_in(connection, DEFAULT_USER, command[1]) or OK
    return log_in(connection, command[1], command[2]) or OK


def log_in(connection: ClientConnection, user: bytes, attempt: bytes) -> Result:
    """Log a client in; return None, or the error if the credentials are wrong.

    A server without a password accepts any password of the user "default", as Redis does.
    """
    is_outsider = is_denied(connection.front_end, connection.peer_address)
    password = connection.front_end.password
    found = connection.front_end.clients.users.get(
        user, EVERYTHING if user == DEFAULT_USER else None
    )
    if is_outsider and found is not None and (user == DEFAULT_USER or found.needs_no_password):
        return DENIED
    if found is EVERYTHING:
        is_right = password is None or password.matches(attempt)
    else:
        is_right = found is not None and found.accepts(attempt)
    if found is not None and is_right:
        connection.accept_login(found)
        return None
    log_refusal(connection, b"auth", b"AUTH", user)
    anybody = user_without_login(connection.front_end)
    if anybody is not None and not (anybody.is_restricted or is_outsider):
        return _WRONG_CREDENTIALS
    connection.front_end.login_failed(connection)
    if connection.state.is_stranger:
        return _refuse_later(connection)
    return _refuse_held(connection) if connection.is_restricted else _WRONG_CREDENTIALS


def _refuse_held(connection: ClientConnection) -> Result:
    """Refuse a login by a user who may be guessing another's password; later commands wait."""
    slot, position = connection.own_slot(), connection.current_position
    hold = connection.hold(WaitReason.WRONG_PASSWORD)

    def refuse() -> None:
        deliver((slot,), (position,), (_WRONG_CREDENTIALS,))
        hold.end()

    connection.call_later(_next_wait_seconds(connection), refuse)
    return PENDING


def _next_wait_seconds(connection: ClientConnection) -> float:
    """Return the delay for a wrong password, which doubles with each failure."""
    wait_seconds: float = _WAIT_SECONDS_MIN * 2 ** min(connection.failed_logins, _DOUBLINGS_MAX)
    connection.failed_logins += 1
    return wait_seconds


def _refuse_later(connection: ClientConnection) -> Result:
    slot = connection.own_slot()
    position = connection.current_position
    if len(slot.replies) > position + 1:
        # Other commands came in the same read, perhaps more passwords: they are not kept.
        connection.quit()
    connection.state.process(Event.WRONG_PASSWORD)

    def refuse() -> None:
        connection.state.process(Event.DELAY_OVER)
        deliver((slot,), (position,), (_WRONG_CREDENTIALS,))

    connection.call_later(_next_wait_seconds(connection), refuse)
    return PENDING
