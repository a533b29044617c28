"""The state machine of a client's connection. It performs no I/O.

The state has four parts, and each event concerns one of them:

    stage     OPEN → QUITTING → DRAINING → HALF_CLOSED → CLOSED   (never back)
    client    SENDING → FINISHED → GONE
    activity  READY ⇄ HELD, AT_BARRIER or BLOCKED
    login     DELAYED ⇄ NEVER → DONE ⇄ REQUIRED
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final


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


class Activity(Enum):
    """What the next command waits for."""

    READY = auto()
    HELD = auto()
    """For the current command, a pause or a timer."""
    AT_BARRIER = auto()
    """For the replies to all earlier commands."""
    BLOCKED = auto()
    """For a blocking command."""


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
    HOLD = auto()
    BARRIER = auto()
    BLOCK = auto()
    UNBLOCK = auto()
    RELEASE = auto()
    LOG_IN = auto()
    LOG_OUT = auto()
    WRONG_PASSWORD = auto()
    DELAY_OVER = auto()


_TRANSITIONS: Final[dict[Event, tuple[list[Enum], Enum]]] = {
    Event.QUIT: ([Stage.OPEN], Stage.QUITTING),
    Event.DRAIN: ([Stage.OPEN, Stage.QUITTING], Stage.DRAINING),
    Event.ALL_SENT: ([Stage.DRAINING], Stage.HALF_CLOSED),
    Event.CLOSE: ([*Stage], Stage.CLOSED),
    Event.END_OF_INPUT: ([Client.SENDING], Client.FINISHED),
    Event.CLIENT_LOST: ([*Client], Client.GONE),
    Event.HOLD: ([Activity.READY], Activity.HELD),
    Event.BARRIER: ([Activity.READY], Activity.AT_BARRIER),
    Event.BLOCK: ([Activity.READY, Activity.HELD], Activity.BLOCKED),
    Event.UNBLOCK: ([Activity.BLOCKED], Activity.HELD),
    Event.RELEASE: ([*Activity], Activity.READY),
    Event.LOG_IN: ([*Login], Login.DONE),
    Event.LOG_OUT: ([Login.DONE], Login.REQUIRED),
    Event.WRONG_PASSWORD: ([Login.NEVER], Login.DELAYED),
    Event.DELAY_OVER: ([Login.DELAYED], Login.NEVER),
}
"""The states that an event leaves, and the one that it enters. In other states it is ignored."""


class ConnectionState:
    """Only `process` changes it."""

    __slots__ = ("activity", "client", "login", "stage")

    def __init__(self) -> None:
        self.stage = Stage.OPEN
        self.client = Client.SENDING
        self.activity = Activity.READY
        self.login = Login.NEVER

    def process(self, event: Event) -> None:
        """Apply an event."""
        sources, target = _TRANSITIONS[event]
        if isinstance(target, Activity) and self.activity in sources:
            self.activity = target
        elif isinstance(target, Stage) and self.stage in sources:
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
    def is_held(self) -> bool:
        """Whether the next command waits."""
        return self.activity is not Activity.READY

    @property
    def is_stranger(self) -> bool:
        """Whether the client has never logged in."""
        return self.login is Login.NEVER or self.login is Login.DELAYED

    @property
    def must_log_in(self) -> bool:
        """Whether only AUTH, HELLO, QUIT and RESET are taken."""
        return self.login is not Login.DONE
