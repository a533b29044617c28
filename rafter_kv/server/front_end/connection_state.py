"""The state machine of a client's connection. It performs no I/O.

Each event concerns one of three parts:

    stage     OPEN → QUITTING → DRAINING → HALF_CLOSED → CLOSED   (never back)
    client    SENDING → FINISHED → GONE
    login     DELAYED ⇄ NEVER → DONE ⇄ REQUIRED

An event that comes late, such as QUIT on a closed connection, changes nothing. One that the server
causes too early or for the wrong client raises InvariantError.

Besides, a connection may have *holds*. It dispatches no command until each has been ended by the
code that took it. A hold of a closing connection may never end.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from typing import Final

from rafter_core.errors import InvariantError
from rafter_kv.server.front_end.wait_reasons import WaitReason


class Stage(Enum):
    """How far the server has closed the connection."""

    OPEN = auto()
    QUITTING = auto()
    """No further request is taken."""
    DRAINING = auto()
    """It is closed when all replies are sent."""
    HALF_CLOSED = auto()
    """All replies are sent, and the client has to close."""
    CLOSED = auto()


class Client(Enum):
    """How far the client has closed the connection."""

    SENDING = auto()
    FINISHED = auto()
    GONE = auto()
    """The socket is lost. The commands that were read are still executed."""


class Login(Enum):
    """Whether the client may execute commands."""

    NEVER = auto()
    """It has never logged in, so little is buffered for it."""
    DELAYED = auto()
    """As NEVER, while the refusal of a wrong password is delayed."""
    REQUIRED = auto()
    DONE = auto()


class Event(Enum):
    """What happens to a connection."""

    QUIT = auto()
    DRAIN = auto()
    ALL_SENT = auto()
    CLOSE = auto()
    END_OF_INPUT = auto()
    CLIENT_LOST = auto()
    LOG_IN = auto()
    LOG_OUT = auto()
    WRONG_PASSWORD = auto()
    DELAY_OVER = auto()

    __hash__ = object.__hash__  # that of `Enum` is interpreted


_TRANSITIONS: Final[dict[Event, tuple[list[Enum], Enum]]] = {
    Event.QUIT: ([Stage.OPEN], Stage.QUITTING),
    Event.DRAIN: ([Stage.OPEN, Stage.QUITTING], Stage.DRAINING),
    Event.ALL_SENT: ([Stage.DRAINING], Stage.HALF_CLOSED),
    Event.CLOSE: ([*Stage], Stage.CLOSED),
    Event.END_OF_INPUT: ([Client.SENDING], Client.FINISHED),
    Event.CLIENT_LOST: ([*Client], Client.GONE),
    Event.LOG_IN: ([*Login], Login.DONE),
    Event.LOG_OUT: ([Login.DONE], Login.REQUIRED),
    Event.WRONG_PASSWORD: ([Login.NEVER], Login.DELAYED),
    Event.DELAY_OVER: ([Login.DELAYED], Login.NEVER),
}
"""The states that an event leaves, and the one that it enters.

In other states it is ignored, except in those of `_ILLEGAL`.
"""
_ILLEGAL: Final[dict[Event, list[Enum]]] = {
    Event.ALL_SENT: [Stage.OPEN, Stage.QUITTING],
    Event.WRONG_PASSWORD: [Login.REQUIRED, Login.DONE],
}
"""The states in which an event is a bug: replies would be cut off, or a delay would not happen."""


class ConnectionState:
    """Only `process` and `ConnectionHold` change it."""

    __slots__ = ("client", "holds", "login", "stage")

    def __init__(self) -> None:
        self.stage = Stage.OPEN
        self.client = Client.SENDING
        self.holds: list[WaitReason] = []
        self.login = Login.NEVER

    def process(self, event: Event) -> None:
        """Apply an event. Raises InvariantError if it is illegal in this state."""
        for state in _ILLEGAL.get(event, ()):
            if state is self.stage or state is self.login:
                raise InvariantError(f"{event.name} on a connection that is {state.name}")
        sources, target = _TRANSITIONS[event]
        if isinstance(target, Stage) and self.stage in sources:
            self.stage = target
        elif isinstance(target, Client) and self.client in sources:
            self.client = target
        elif isinstance(target, Login) and self.login in sources:
            self.login = target

    @property
    def is_open(self) -> bool:
        """Whether requests are taken."""
        return self.stage is Stage.OPEN

    @property
    def is_gone(self) -> bool:
        """Whether nobody will read the replies."""
        return self.stage is Stage.CLOSED or self.client is Client.GONE

    @property
    def is_held(self) -> bool:
        """Whether the next command waits."""
        return len(self.holds) > 0

    @property
    def is_stranger(self) -> bool:
        """Whether the client has never logged in."""
        return self.login is Login.NEVER or self.login is Login.DELAYED

    @property
    def must_log_in(self) -> bool:
        """Whether only AUTH, HELLO, QUIT and RESET are taken."""
        return self.login is not Login.DONE


class ConnectionHold:
    """Keeps a connection from dispatching commands, from its creation until `end`."""

    __slots__ = ("_resume", "_state", "reason")

    def __init__(
        self, state: ConnectionState, reason: WaitReason, resume: Callable[[], None]
    ) -> None:
        self._state = state
        self._resume: Callable[[], None] | None = resume
        self.reason = reason
        state.holds.append(reason)

    def change_reason(self, reason: WaitReason) -> None:
        """Go on holding the connection, for another reason."""
        holds = self._state.holds
        holds[holds.index(self.reason)] = reason
        self.reason = reason

    def end(self) -> None:
        """Let the connection go on, unless it has other holds. Raises InvariantError if ended."""
        resume, self._resume = self._resume, None
        if resume is None:
            raise InvariantError(f"a connection's hold for {self.reason.name} was ended twice")
        self._state.holds.remove(self.reason)
        if not self._state.holds:
            resume()
