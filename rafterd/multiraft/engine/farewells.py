"""Messages that wake the followers of leaders that went out of service on this node.

A sleeping group sends no heartbeats, so its followers would not notice that their leader is gone.
The messages are repeated until a follower is awake.
"""

from typing import Final

from rafter_core import Message, MessageKind
from rafterd.multiraft.engine.raft_sender import RaftSender

_SIGNS_OF_ELECTIONS: Final = (
    MessageKind.PRE_VOTE, MessageKind.VOTE, MessageKind.APPEND, MessageKind.HEARTBEAT,
)  # fmt: skip
"""The message types that show that a member has noticed the loss of its leader."""


class Farewells:
    """The last messages of groups that were led here. On the loop of their engine."""

    __slots__ = ("_messages",)

    def __init__(self) -> None:
        self._messages: dict[int, list[Message]] = {}

    def add(self, group: int, messages: list[Message]) -> None:
        """Keep the last messages of a group for `send`."""
        self._messages[group] = messages

    def receive(self, group: int, kind: MessageKind) -> None:
        """Record a message to a group without a replica here: it may show a new election."""
        if self._messages and kind in _SIGNS_OF_ELECTIONS:
            self._messages.pop(group, None)

    def send(self, sender: RaftSender) -> bool:
        """Gather all messages for the next flush; return whether there are any."""
        for group, messages in self._messages.items():
            sender.send(group, messages)
        return bool(self._messages)
