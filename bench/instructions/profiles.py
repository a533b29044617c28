"""Reads callgrind's files, and divides their instructions among the compiled functions."""

from __future__ import annotations

import re
from collections import Counter
from pathlib import Path

Profile = dict[str, tuple[float, float]]
"""The instructions and calls of each stack, per operation.

A stack is its frames from the outermost on, joined by ";". A compiled function is "@module.name",
and any other frame "library:function".
"""

OUTSIDE = "(outside compiled code)"
_NAME_FIELDS = ("ob", "cob", "fn", "cfn")


def read_profile(path: Path, operations: float) -> Profile:
    """Return the profile in a file of callgrind, without the work of lock_step.c."""
    names: dict[str, str] = {}  # the file gives each name once, and later only its number
    libraries: dict[str, str] = {}
    instructions: Counter[str] = Counter()
    calls: Counter[str] = Counter()
    current = dict.fromkeys(_NAME_FIELDS, "")
    with path.open(errors="replace") as lines:
        for line in lines:
            field, _, value = line.rstrip("\n").partition("=")
            if line[0] in "+-*0123456789":
                instructions[current["fn"]] += sum(map(int, line.split()[1:2]))
            elif field == "calls":
                calls[current["cfn"]] += int(value.split()[0])
                next(lines)  # the callee's inclusive cost
            elif field in _NAME_FIELDS:
                number, _, name = value.partition(" ")
                current[field] = names.setdefault(field[-2:] + number, name)
                if field == "fn":
                    libraries[current["fn"]] = current["ob"].rpartition("/")[2]

    stacks: dict[str, str] = {"": ""}

    def stack_of(context: str) -> str:
        if context not in stacks:
            function, _, caller = context.partition("'")
            frame = _frame(libraries.get(context, ""), function)
            stacks[context] = f"{stack_of(caller)};{frame}" if caller else frame
        return stacks[context]

    profile: Profile = {}
    for context, count in instructions.items():
        if "lock_step:" not in (stack := stack_of(context)):
            earlier, called = profile.get(stack, (0.0, 0.0))
            profile[stack] = earlier + count / operations, called + calls[context] / operations
    return profile


def _frame(library: str, function: str) -> str:
    function = re.split(r"[.@]", function)[0]  # without the suffix of a clone, or a version
    if function.startswith("CPyDef_"):
        return "@" + function.removeprefix("CPyDef_").replace("___", ".")
    return f"{re.split(r'[.-]', library)[0]}:{function}"


def total(profile: Profile) -> float:
    """Return the instructions per operation."""
    return sum(instructions for instructions, _ in profile.values())


class Costs:
    """The cost of each compiled function in a profile."""

    def __init__(self, profile: Profile) -> None:
        self.own: dict[str, float] = {}
        """Its instructions, with those of the C and the interpreted code that it calls."""
        self.inclusive: dict[str, float] = {}
        self.calls: dict[str, float] = {}
        self.helpers: dict[str, dict[str, float]] = {}
        """The part of `own` that is spent in each C function that it calls."""
        for stack, (instructions, calls) in profile.items():
            frames = stack.split(";")
            depths = [depth for depth, frame in enumerate(frames) if frame[0] == "@"]
            name = frames[depths[-1]][1:] if depths else OUTSIDE
            _add(self.own, name, instructions)
            for caller in {frames[depth][1:] for depth in depths} or {OUTSIDE}:
                _add(self.inclusive, caller, instructions)
            if below := frames[depths[-1] + 1 :] if depths else frames[-1:]:
                _add(self.helpers.setdefault(name, {}), below[0].partition(":")[2], instructions)
            else:
                _add(self.calls, name, calls)


def _add(sums: dict[str, float], name: str, amount: float) -> None:
    sums[name] = sums.get(name, 0.0) + amount
