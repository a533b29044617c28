"""Concludes the searches that a transaction has postponed, after its commit and without locks."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from rafter_kv.data.state.databases import with_database
from rafter_kv.results import Result, in_parts
from rafter_kv.server.front_end.in_flight.reply_slot import Answers, CommandSource
from rafter_kv.server.front_end.in_flight.transaction import Step
from rafter_kv.server.script_effects.fiber import Fiber
from rafter_kv.server.script_effects.searches import LockedSearch
from rafter_kv.server.transactions.contention import Member
from rafter_kv.slot_table import MOVED, SlotTable

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import FrontEnd


def conclude(
    front_end: FrontEnd, table: SlotTable, member: Member, searches: dict[int, LockedSearch]
) -> None:
    """Fill in the results at the positions of `searches`, and then end the transaction.

    They run side by side, since a group forgets a search that is not resumed.
    """

    def run(fiber: Fiber, at: int) -> None:
        step = member.transaction.steps[at]
        fiber.lap()
        result = searches[at].conclude(fiber, partial(_ask, front_end, table, fiber, step))
        step.charge(fiber.lap())
        if not step.slot.reads_values():
            result = fiber.finish(in_parts(result))
        assert member.results is not None, "the transaction has committed"
        member.results[at] = result
        del searches[at]
        if not searches:
            front_end.slices.call_soon(member.succeed)

    for at in searches:
        fiber = Fiber(front_end.slices)
        fiber.start_soon(partial(run, fiber, at))


def _ask(
    front_end: FrontEnd, table: SlotTable, fiber: Fiber, step: Step, requests: list[list[bytes]]
) -> list[Result]:
    """Ask the groups of the commit's table. They keep what they took, even if slots have moved."""
    asked = {group: each for group, each in zip(table.groups, requests, strict=True) if each}
    while asked.keys() <= {*front_end.groups}:
        answers = Answers(CommandSource(False), len(asked), lambda _: fiber.wake())
        for at, (group, request) in enumerate(asked.items()):
            front_end.submit(group, with_database(step.database, request), False, answers, at)
        while answers.waiting:
            fiber.wait()
        step.charge(sum(answers.times))
        if MOVED not in answers.replies:
            return [*map(dict(zip(asked, answers.replies, strict=True)).get, table.groups)]
    return [MOVED]
