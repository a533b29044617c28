"""Frees the state machines that a running process no longer uses.

A machine may have an optional, idempotent `discard`, which frees its state and ends its reference
cycles. `close` cannot do that: it is also called at exit, which must not wait for millions of keys.
"""

from functools import partial

from rafter_core import StateMachine
from rafterd.multiraft.engine.replica import Replica


def discard(machine: StateMachine) -> None:
    """Free a machine that is not within an entry."""
    if hasattr(machine, "discard"):
        machine.discard()


def discard_machine_of(replica: Replica) -> None:
    """Free the machine of a replica that has stopped, once its current work has ended."""
    replica.listener = None  # they refer to each other
    replica.call_between_entries(partial(discard, replica.machine))
