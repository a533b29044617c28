"""Tests of one's own state machines in a simulated world: `simulate`, see docs/guides/library.md.

The world below it serves rafter's own simulator as well: virtual time, a network, clocks, and disks
that lose what was not synced. Nothing of it is loaded before a simulation begins.
"""

from rafterd.testing.report import (
    ALL,
    Fault,
    History,
    Operation,
    Outcome,
    Report,
    SimulationFailed,
)
from rafterd.testing.simulation import simulate

__all__ = [
    "ALL", "Fault", "History", "Operation", "Outcome", "Report", "SimulationFailed", "simulate",
]  # fmt: skip
