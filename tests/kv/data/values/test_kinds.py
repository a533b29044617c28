from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.kinds import KINDS, NUMBERS
from rafter_kv.data.values.list_value import ListValue
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.sorted_set import SortedSet


def test_the_type_numbers_in_images_are_unchanged() -> None:
    assert KINDS[1] is HashValue
    assert KINDS[2] is ListValue
    assert KINDS[3] is SetValue
    assert KINDS[4] is SortedSet
    assert {NUMBERS[kind]: kind for kind in NUMBERS} == KINDS
