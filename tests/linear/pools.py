"""The check of pools: each value that was put there is given once, and none is lost."""

from __future__ import annotations

from collections.abc import Iterator

from tests.linear.findings import Violation
from tests.linear.history import History, Operation, Outcome

_FOREVER = float("inf")


def given_once(history: History) -> list[Violation]:
    """Report pool values that were delivered twice, never, or before they were put.

    A `take` of unknown outcome may have one value, which nobody sees until it is put back.
    """
    return [
        violation
        for key, operations in history.by_key().items()
        if any(operation.kind in {"put", "take"} for operation in operations)
        for violation in _wrong_values(key, operations)
    ]


def _wrong_values(key: str, operations: list[Operation]) -> Iterator[Violation]:
    puts = {one.arguments[1]: one for one in operations if one.kind == "put"}
    given: dict[bytes, Operation] = {}
    for one in operations:
        if one.kind != "take" or one.result is None:
            continue
        put = puts.get(one.result)
        if put is None or put.outcome is Outcome.FAILED or put.invoked > _end(one):
            yield Violation("pool", f"{key!r}: nobody had put what was given: {one}")
        if one.result in given:
            yield Violation("pool", f"{key!r}: given twice: {given[one.result]} and {one}")
        given[one.result] = one
    for read in operations:
        if read.kind == "read_part" and read.outcome is Outcome.OK:
            for text in _wrong_read(read, operations, puts, given):
                yield Violation("pool", f"{key!r}: {text}: {read}")


def _wrong_read(
    read: Operation,
    operations: list[Operation],
    puts: dict[bytes, Operation],
    given: dict[bytes, Operation],
) -> Iterator[str]:
    (part,) = read.arguments
    present = set(read.result)
    if len(present) < len(read.result):
        yield "a value is there twice"
    for value in read.result:
        put, take = puts.get(value), given.get(value)
        if put is None or put.outcome is Outcome.FAILED or put.invoked > _end(read):
            yield f"nobody had put {value!r}"
        elif take is not None and _end(take) < read.invoked:
            yield f"{value!r} had been given"
    missing = [
        value
        for value, put in puts.items()
        if put.arguments[0] == part
        and put.outcome is Outcome.OK
        and _end(put) < read.invoked
        and value not in present
        and not (value in given and given[value].invoked <= _end(read))
    ]
    takers = sum(
        one.kind == "take" and one.outcome is Outcome.UNKNOWN and one.invoked <= _end(read)
        for one in operations
    )
    if len(missing) > takers:
        yield f"{len(missing)} values are gone, and {takers} clients may have them: {missing[:5]}"


def _end(operation: Operation) -> float:
    return _FOREVER if operation.completed is None else operation.completed
