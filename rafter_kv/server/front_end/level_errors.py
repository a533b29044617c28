"""The errors for what needs a higher feature level than the cluster has, or a complete cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import FrontEnd


def level_advice(front_end: FrontEnd) -> str:
    """Return what an operator has to do for the level to rise."""
    if front_end.is_upgrade_held:
        return "the level is held until you run rafter-cli upgrade finalize"
    return "upgrade and start all nodes"


def level_refusal(command: list[bytes], level: int, front_end: FrontEnd) -> str:
    """Return the error for a command that needs this level."""
    return (
        f"-ERR '{command[0].decode().lower()}' needs feature level {level}, the cluster is at "
        f"{front_end.feature_level}: {level_advice(front_end)}, see rafter-cli status"
    )


def founding_refusal(front_end: FrontEnd) -> str:
    """Return the error that says what a new cluster waits for."""
    return f"-CLUSTERDOWN {front_end.clients.founding_obstacle}; nothing was executed"
