"""Other threads get their turn only where interpreted code runs."""

import inspect

from rafter_kv.data.state.giving_way import give_way


def test_it_is_interpreted_in_every_build() -> None:
    assert inspect.isfunction(give_way)
