"""What programs do with the exported classes works whether their modules are compiled or not."""

from __future__ import annotations

import importlib
import inspect
from enum import Enum
from typing import Any

import pytest

EXPORTS = {
    f"{package}.{name}": getattr(importlib.import_module(package), name)
    for package in ("rafter_core", "rafter_storage", "rafter_transport")
    for name in importlib.import_module(package).__all__
}
CLASSES = {
    name: value
    for name, value in EXPORTS.items()
    if inspect.isclass(value) and not issubclass(value, Enum | BaseException)
}


@pytest.mark.parametrize("name", CLASSES)
def test_an_exported_class_exposes_its_signature(name: str) -> None:
    assert inspect.signature(CLASSES[name])


@pytest.mark.parametrize("name", CLASSES)
def test_a_program_inherits_from_an_exported_class(name: str) -> None:
    own: Any = type("Own", (CLASSES[name],), {})
    refusal = ""
    try:
        own.__new__(own)
    except TypeError as error:
        refusal = str(error)
    # A tuple may lack its fields here, and an abstract class its methods.
    assert "cannot inherit" not in refusal
