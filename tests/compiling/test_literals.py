from compiling.literals import name_literals, without_size

BODY = """\
#include "a.h"
#include "b.h"

x = CPyStatics[{0}];
y = CPyStatics[{1}] + CPyStatics[{0}];
"""


def test_the_c_stays_as_it_is_when_literals_move() -> None:
    before, after = (name_literals(BODY.format(*places), "m") for places in ((7, 3), (8, 4)))
    assert before.text == after.text
    assert "CPyStatics" not in before.text
    assert before.script != after.script


def test_the_linker_is_told_where_each_literal_is() -> None:
    named = name_literals(BODY.format(7, 3), "m")
    assert named.script == (
        "HIDDEN(m_literal_0 = CPyStatics + 56);\nHIDDEN(m_literal_1 = CPyStatics + 24);\n"
    )
    assert named.text.index("#include") < named.text.index("PyObject *m_literal_0;")


def test_a_header_does_not_depend_on_the_number_of_literals() -> None:
    assert without_size("extern PyObject *CPyStatics[12];") == "extern PyObject *CPyStatics[];"
