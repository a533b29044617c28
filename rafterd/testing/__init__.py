"""Tests an application's state machine in a simulation: see docs/guides/library.md.

rafter's own simulator uses the same virtual time, network, clocks and disks. They are imported only
when a simulation begins.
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
