"""Says why a value does not fit a type. A text names fields and types, but never a value.

Values may be secrets, and the texts of pydantic, msgspec and the application often quote them.
"""

from __future__ import annotations

import re
import traceback
from typing import Any, Final

import msgspec

_PLACE: Final = re.compile(r"(?s)(.*?)( - at `\$[^`]*`)?")
_QUOTED: Final = re.compile(r"(?s)(Invalid (?:\w+ )?value|unknown field) .*")
_RULES: Final = frozenset(
    {"gt", "ge", "lt", "le", "multiple_of", "min_length", "max_length", "actual_length", "pattern",
     "max_digits", "decimal_places", "whole_digits", "field_type", "expected", "class",
     "class_name"}
)  # fmt: skip
"""What pydantic's messages may contain besides their constant text."""


class Misfit(ValueError):
    """A value does not fit. Its text has no value."""


class FieldMisfit(Misfit):
    """A misfit whose text names its class and field already."""


def name_of(annotation: Any) -> str:
    """Return a type as it is written in a program."""
    if isinstance(annotation, type):
        return annotation.__name__
    return re.sub(r"(?:[\w<>]+\.)+(?=\w)", "", str(annotation))


def place_of(cls: Any, name: str) -> str:
    """Name an attribute, unless it is an extra one of a model, whose name may be data."""
    is_model = hasattr(cls, "model_fields_set")
    if is_model and name not in cls.model_fields and name not in cls.__private_attributes__:
        return f"an extra attribute of {cls.__name__}"
    return f"`{cls.__name__}.{name}`"


def in_field(
    cls: type, name: str, annotation: Any, error: BaseException, advice: str = ""
) -> Misfit:
    """Return an error as the misfit of a field, unless it is that of a field within."""
    cause = misfit_of(error)
    if isinstance(cause, FieldMisfit):
        return cause
    return FieldMisfit(f"{place_of(cls, name)} ({name_of(annotation)}): {cause}{advice}")


def misfit_of(error: BaseException) -> Misfit:
    """Return what may be said about any exception, such as a text that is a literal in its code."""
    if isinstance(error, Misfit):
        return error
    if isinstance(error, msgspec.MsgspecError):
        return _of_msgspec(error)
    if _is_of_pydantic(error):
        return _of_pydantic(error)
    text, frames = str(error), [each for each, _ in traceback.walk_tb(error.__traceback__)]
    is_literal = text and frames and text in frames[-1].f_code.co_consts
    if is_literal or text.startswith("Encoding objects of type") or type(error) is OverflowError:
        return Misfit(text)
    where = f"{frames[-1].f_code.co_name} raised " if frames else ""
    return Misfit(where + type(error).__name__)


def text_of(error: BaseException) -> str:
    """Return the text of an error of encoding or decoding, without the values that it quotes."""
    may_quote = isinstance(error, msgspec.MsgspecError) or _is_of_pydantic(error)
    return str(misfit_of(error) if may_quote else error)


def _is_of_pydantic(error: BaseException) -> bool:
    return type(error).__module__.startswith("pydantic") and hasattr(error, "errors")


def _of_msgspec(error: BaseException) -> Misfit:
    found: Any = _PLACE.fullmatch(str(error))
    if error.__cause__ is None:
        return Misfit(_QUOTED.sub(r"\1", found[1]) + (found[2] or ""))
    cause = misfit_of(error.__cause__)
    return type(cause)(f"{cause}{found[2] or ''}")


def _of_pydantic(error: Any) -> Misfit:
    errors = error.errors()
    causes = [misfit_of(one) for each in errors if (one := _raised_in(each)) is not None]
    if causes:
        return max(causes, key=lambda each: isinstance(each, FieldMisfit))
    first = errors[0]
    is_constant = "url" in first and first.get("ctx", {}).keys() <= _RULES
    return Misfit(first["msg"] if is_constant else first["type"])


def _raised_in(details: Any) -> BaseException | None:
    found = details.get("ctx", {}).get("error")
    return found if isinstance(found, BaseException) else None
