"""Tells errors about intact data of a newer version from damage and from defects.

A restart does not cure such an error, and a repair would discard good data. The error keeps its own
class, and has the mark as its cause.
"""

from typing import TypeVar

from rafter_core.features import FEATURE_LEVEL

_Error = TypeVar("_Error", bound=Exception)


class _NewerData(Exception):
    """A newer version has written the data."""


def mark_newer(error: _Error, *, only_if: bool = True) -> _Error:
    """Mark an error, and return it.

    Raise it without `from`, which would replace the mark, and not out of a variable, with which
    its traceback would form a reference cycle.
    """
    if only_if:
        error.__cause__ = _NewerData()
    return error


def is_newer_data(error: BaseException) -> bool:
    """Return whether an error, or one of its causes, is marked."""
    cause = error.__cause__
    return cause is not None and (isinstance(cause, _NewerData) or is_newer_data(cause))


def level_too_high(subject: str, level: int) -> str:
    """Return the text of an error about data of an unknown feature level."""
    return (
        f"{subject} needs feature level {level}: use a newer version, as this one supports levels "
        f"up to {FEATURE_LEVEL}"
    )
