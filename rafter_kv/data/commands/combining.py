"""How the results of several groups become the reply to a keyless command: see `Combine`."""

import random
from typing import Any

from rafter_kv.data.command_spec import CommandSpec
from rafter_kv.results import OK, Arguments, CommandError, LongResult, Result, is_error


def combined(spec: CommandSpec, arguments: Arguments, results: list[Result]) -> Result:
    """Return the reply to a keyless command: the first error, or what its `combine` makes."""
    assert spec.combine is not None, "registration has checked it"
    whole = [each.whole() if isinstance(each, LongResult) else each for each in results]
    for result in whole:
        if is_error(result):
            return result
    try:
        return spec.combine(arguments, whole)
    except CommandError as error:
        return error.line


def all_ok(_arguments: Arguments, _results: list[Any]) -> Result:
    """Return OK, as each group has."""
    return OK


def first(_arguments: Arguments, results: list[Any]) -> Result:
    """Return the first result, since all are the same."""
    result: Result = results[0]
    return result


def summed(_arguments: Arguments, results: list[Any]) -> Result:
    """Add integers."""
    total: int = sum(results)
    return total


def concatenated(_arguments: Arguments, results: list[Any]) -> Result:
    """Join arrays, in the order of the groups."""
    joined: list[Result] = []
    for array in results:
        joined += array
    return joined


def any_true(_arguments: Arguments, results: list[Any]) -> Result:
    """Join arrays of 0 and 1 into one that has 1 where any of them has."""
    found = 0
    for row in results:
        found |= int.from_bytes(bytes(row))
    return [*found.to_bytes(len(results[0]))]


def weighted_choice(_arguments: Arguments, results: list[Any]) -> Result:
    """Return a random value of the `[weight, value]` results, or None if all are empty."""
    chosen: Result = None
    total = 0
    for result in results:
        if result:
            total += result[0]
            if chosen is None or random.random() * total < result[0]:
                chosen = result[1]
    return chosen
