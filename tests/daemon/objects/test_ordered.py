"""The sorted set of the ready types, and its form in snapshots."""

from __future__ import annotations

import random
from operator import itemgetter

import pytest

from rafterd.objects import ordered
from rafterd.objects.fields import Field
from rafterd.objects.ordered import Ordered

Item = tuple[int, int]
_major = itemgetter(0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_it_behaves_as_a_sorted_list(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ordered, "CHUNK_ITEMS_MAX", 4)
    draw, viewed = random.Random(seed), list[Item]()
    found, model = Ordered[Item]() if seed else Ordered.around(viewed), list[Item]()
    for step in range(1500):
        item, limit = (draw.randrange(20), draw.randrange(8)), draw.randrange(20)
        before, copy = [*model], found.copy()
        assert (item in found) == (item in model)
        if draw.random() < 0.04:
            taken = [each for each in model if each[0] <= limit][: item[1]]
            assert found.take_up_to(limit, _major, item[1]) == taken
            del model[: len(taken)]
        elif item in model or step % 500 > 250:
            found.discard(item)
            model = [each for each in model if each != item]
        else:
            found.add(item)
            model = sorted([*model, item])
        assert ([*found], len(found), bool(found)) == (model, len(model), bool(model))
        assert [*copy] == before
        assert [*found.starting_at(item)] == [each for each in model if each >= item]
        assert found.count_up_to(limit, _major) == sum(each[0] <= limit for each in model)
        between = [each for each in model if item <= each and each[0] <= limit]
        assert found.between(item, limit, _major) == between
        if seed and not step % 100:
            found = Ordered(model)
    assert seed or viewed == model


@pytest.mark.parametrize("count", [0, 1, 3000])
def test_a_snapshot_has_it_as_a_list(count: int) -> None:
    field, plain = Field(Ordered[str], "keys"), Field(list[str], "keys")
    keys = [f"{number:05}" for number in range(count)]
    parts = [*field.parts(Ordered(keys), None)]
    assert (field.shape.text, parts) == (plain.shape.text, [*plain.parts(keys, None)])
    restored = None
    for packed, correction in parts:
        restored = field.add_part(restored, packed, correction, {})
    assert isinstance(restored, Ordered)
    restored.add("")
    assert [*restored] == ["", *keys]
