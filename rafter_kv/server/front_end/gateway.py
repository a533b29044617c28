"""What commands need to know in a gateway: a server without data, in front of the nodes."""

from collections.abc import Callable, Mapping
from typing import Final, Protocol

NEEDS_NODE: Final = (
    "-ERR This command needs a node, and this is a gateway: connect to the client port of a node, "
    "which rafter-cli status lists"
)


class Gateway(Protocol):
    """The facts that a gateway takes from the nodes."""

    @property
    def node_info(self) -> Mapping[str, Mapping[str, object]]:
        """The fields of INFO about the data, by section, as a node last reported them."""

    def refresh_info(self, then: Callable[[], None]) -> None:
        """Call `then` once `node_info` is current, or no node has answered in time."""

    def time_microseconds(self) -> int:
        """Return the Unix time by the clocks of the nodes."""
