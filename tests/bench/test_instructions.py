"""The count of instructions finds where they go, and notices growth."""

import random
import shutil
from pathlib import Path

import pytest

from bench.instructions import __main__ as instructions
from bench.instructions.counting import count_rafter
from bench.instructions.profiles import Costs, read_profile, total
from bench.instructions.rows import ROWS
from compiling.compiler import OUTPUT
from rafter_kv.compilation import is_compiled
from rafter_kv.slots import group_by_slot, slot_of

CHECKOUT = Path(__file__).parents[2]
# `main` calls the compiled `get`, which calls `PyDict_GetItem` and the stopped clock.
CALLGRIND = """events: Ir
ob=(1) /usr/bin/python3
fn=(1) main
1 10
cob=(2) /lib/rafter__mypyc.cpython-311.so
cfn=(2) CPyDef_table___Table___get.part.0'main
calls=4 1
1 900
ob=(2)
fn=(2)
1 100
+1 200
cob=(1)
cfn=(3) PyDict_GetItem'CPyDef_table___Table___get.part.0'main
calls=4 1
* 500
ob=(1)
fn=(3)
1 500
ob=(3) /tmp/lock_step.so
fn=(4) clock_gettime'CPyDef_table___Table___get.part.0'main
1 100
"""


def test_a_function_is_charged_for_the_c_that_it_calls_but_not_for_the_stopped_clock(tmp_path):
    (tmp_path / "out").write_text(CALLGRIND)
    profile = read_profile(tmp_path / "out", 2)
    costs = Costs(profile)
    assert total(profile) == 405
    assert (costs.own["table.Table.get"], costs.calls["table.Table.get"]) == (400, 2)
    assert costs.helpers["table.Table.get"] == {"PyDict_GetItem": 250}


def test_a_row_that_has_grown_or_was_not_counted_before_fails_the_check():
    def counts(**rows):
        return {name: {"@f": (count, 1.0)} for name, count in rows.items()}

    found, earlier = counts(same=1010, more=1011, new=1), counts(same=1000, more=1000)
    assert instructions.grown(found, earlier, 0.01) == ["more", "new"]


def test_the_cross_group_row_has_a_key_in_each_group():
    ((_, *words),) = ROWS["MSET over 3 groups, 16"].operation(random.Random(1))
    assert {group_by_slot(3)[slot_of(key)] for key in words[::2]} == {1, 2, 3}


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_a_count_repeats_and_names_the_compiled_functions():
    if not (is_compiled() and (CHECKOUT / OUTPUT).is_dir()):
        pytest.skip("it counts the compiled checkout")
    if not shutil.which("valgrind"):
        pytest.skip("valgrind is not installed")
    first, second = (count_rafter(CHECKOUT, ["GET 64"])["GET 64"] for _ in range(2))
    assert total(first) == pytest.approx(total(second), rel=0.005)
    assert Costs(first).calls["request_splitter.split_requests"] == pytest.approx(1)
