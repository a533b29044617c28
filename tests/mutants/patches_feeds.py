"""Mutants of change feeds: events with the wrong clock, and appends that ignore transactions."""

from __future__ import annotations

from dataclasses import replace

from tests.mutants.mutant import Mutant, Script, Sim
from tests.mutants.patching import Change
from tests.sim.plans import Plan, quick_with_transactions


def _calm(plan: Plan) -> Plan:
    return quick_with_transactions(replace(plan, has_moves=False, has_rests=False))


AUDIT = Sim((), change=_calm)
WATCH = Script(("tests/sim/test_feeds.py::test_a_write_in_flight_aborts_a_watch_of_the_stream",))
PAUSES = "rafterd.kv_service.leader.feed_pauses:FeedPauses."

MUTANTS = (
    Mutant(
        "events-at-entry-time",
        "events judge expiration by the time of the entry, not by that of the transaction",
        (
            Change(
                "rafter_kv.data.machine.machine:KeyValueMachine._time_events",
                "sink.now_ms = now_ms",
                "pass",
            ),
        ),
        AUDIT,
    ),
    Mutant(
        "append-passes-watch",
        "a feed appends to its stream between the check of WATCH and the transaction",
        (Change(PAUSES + "admit", "number = UNLOCKED", "return True"),),
        WATCH,
    ),
    Mutant(
        "append-passes-workspace",
        "a feed appends to a stream that a cross-group command or script has read",
        (
            Change(
                "rafterd.kv_service.leader.workspaces:Workspaces._await_blockers",
                "self._pause_feeds(workspace, fiber)",
                "pass",
            ),
        ),
        AUDIT,
    ),
    Mutant(
        "script-misses-append",
        "a script does not see what the earlier commands of its entry have appended",
        (
            Change(
                "rafterd.kv_service.leader.script_service:ScriptService._evaluate",
                "if self._machine.databases.feeds.feeds:",
                "if False:",
            ),
        ),
        AUDIT,
    ),
)
