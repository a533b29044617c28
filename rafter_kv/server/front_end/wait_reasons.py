"""The one list of reasons for which a request waits, or is refused with -BUSY.

CLIENT LIST and the metrics show their names in lower case, so these are public. A new way to wait
takes a hold of its connection with a reason, or reports its clients to a `WaitSurvey`. A new -BUSY
reply goes into `BUSY_REPLIES`. Tests compare both lists with docs/reference/wait-reasons.md.
"""

from enum import Enum
from typing import Final


class WaitReason(Enum):
    """Why a request is not answered yet. Causes precede their effects: the lowest one is shown."""

    # The connection
    WRONG_PASSWORD = 0
    CUT_OFF = 1
    """Contact with the cluster, or else the end of the connection: see `gates`."""
    CLIENT_PAUSE = 2
    FEATURE_LEVEL = 3
    SLOW_READER = 4
    CLIENT_MEMORY = 5
    MESSAGES = 6
    """The delivery of the messages that the shard has queued."""

    # The group
    NO_LEADER = 7
    KEY_LOCK = 8
    LONG_COMMAND = 9
    SLOT_MIGRATION = 10
    SEARCH_INDEX = 11
    OVERLOAD = 12

    # The ordinary course of a request
    BLOCKING_COMMAND = 13
    CROSS_GROUP = 14
    TURN = 15
    """A later iteration of the event loop."""
    WINDOW = 16
    """Room for more replies: see `flow_control`."""
    EARLIER_COMMANDS = 17
    """The replies to all earlier commands: see `slot_rules`."""
    QUEUE = 18
    LEADER = 19
    COMMAND = 20
    """The current command, which later ones could otherwise overtake."""

    # Limits
    REQUEST_LIMIT = 21
    FEED_BACKLOG = 22


LABELS: Final = [reason.name.lower() for reason in WaitReason]
"""The public names, by value."""

BUSY_REPLIES: Final[dict[str, WaitReason]] = {
    "Other transactions held the keys": WaitReason.KEY_LOCK,
    "A long-running script": WaitReason.KEY_LOCK,
    "The transaction kept conflicting": WaitReason.KEY_LOCK,
    "Other commands took longer": WaitReason.QUEUE,
    "The search would keep": WaitReason.LONG_COMMAND,
    "The search has kept": WaitReason.LONG_COMMAND,
    "Too many long searches": WaitReason.LONG_COMMAND,
    "The index is still being built": WaitReason.SEARCH_INDEX,
    "A node is still loading": WaitReason.SEARCH_INDEX,
    "The server is overloaded": WaitReason.OVERLOAD,
    "Too many transactions": WaitReason.CROSS_GROUP,
    "Too many cross-group transactions": WaitReason.CROSS_GROUP,
    "Another backup": WaitReason.REQUEST_LIMIT,
    "Another export": WaitReason.REQUEST_LIMIT,
    "Another ACL LOAD": WaitReason.REQUEST_LIMIT,
    "Too many administrative requests": WaitReason.REQUEST_LIMIT,
    "Too many status requests": WaitReason.REQUEST_LIMIT,
    "Too many PUBSUB requests": WaitReason.REQUEST_LIMIT,
    "too many requests of this kind": WaitReason.REQUEST_LIMIT,
    "too many groups are being moved": WaitReason.REQUEST_LIMIT,
    "The group has too many client sessions": WaitReason.REQUEST_LIMIT,
    "Too many changes wait for the feed": WaitReason.FEED_BACKLOG,
    "There is no memory for more unread entries": WaitReason.FEED_BACKLOG,
}
"""How the text of each -BUSY reply begins. Programs match these texts, so they stay as they are."""


def reason_of_refusal(reply: str) -> WaitReason | None:
    """Return the reason for a -BUSY reply, or None for one that a script has made up."""
    text = reply.partition(" ")[2]
    for beginning, reason in BUSY_REPLIES.items():
        if text.startswith(beginning):
            return reason
    return None
