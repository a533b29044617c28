"""Functions that another process finds by their names."""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgpack
import pytest

from rafterd.testing.references import Unnamed, name_of, named
from tests.daemon.testing.faulty import Store


def add(one: int, other: int = 3, *, third: int = 0) -> int:
    return one + other + third


def passed(value: Any) -> Any:
    """Bring a value to another process, and back."""
    return named(msgpack.unpackb(msgpack.packb(name_of(value)), strict_map_key=False))


def inner(number: int) -> Callable[[int], int]:
    def function(other: int = 5, *, third: int = 1) -> int:
        return add(number, other, third=third)

    return function


@pytest.mark.parametrize(
    "value", [None, 5, 1.5, "a", b"a", (1, ["b"], {"c": 2}), Store, Store.apply, add, sys]
)
def test_named_and_plain_values_round_trip(value: object) -> None:
    assert passed(value) == value


def test_a_closure_keeps_its_captured_values() -> None:
    assert passed(inner(10))() == 16
    assert passed(functools.partial(add, 1, third=4))(2) == 7
    name = "x"
    assert passed(lambda: (name, Store))() == ("x", Store)


def test_objects_created_by_a_call_cannot_be_named() -> None:
    class Local:
        """There may be several."""

    for value in (Local, Store(), lambda: Local):
        with pytest.raises(Unnamed):
            name_of(value)


def test_a_module_that_begins_a_simulation_is_loaded_up_to_there(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("rafterd.testing.references.is_elsewhere", True)
    path = tmp_path / "program.py"
    path.write_text(
        "from rafterd.testing import simulate\n"
        "class Machine: pass\n"
        "simulate(Machine, None, seeds=[1])\n"
        "raise SystemExit('too far')\n"
    )
    monkeypatch.delitem(sys.modules, "__rafter_main__", raising=False)
    machine = named(["name", "__main__", str(path), "Machine"])
    assert machine.__name__ == "Machine"
    monkeypatch.delitem(sys.modules, "__rafter_main__")
