import random

import pytest

from rafter_kv.values.paged_list import PAGE_ITEMS_MAX, PagedList


@pytest.mark.parametrize("seed", range(5))
def test_it_holds_what_a_list_would_and_forks_keep_their_items(seed: int) -> None:
    chance = random.Random(seed)
    paged: PagedList[int] = PagedList()
    model: list[int] = []
    forks = []
    for step in range(5000):
        if step % 100 == 0:
            forks.append((paged.fork(), model.copy()))
        if step % 700 == 0:
            count = chance.choice([len(model), chance.randint(0, len(model))])
            assert paged.remove_first(count) == model[:count]
            del model[:count]
        elif not model or chance.random() < 0.4:
            paged.append(step)
            model.append(step)
        else:
            index, items = chance.randrange(len(model)), [step, -step][: chance.randint(0, 2)]
            paged.replace(index, items)
            model[index : index + 1] = items
    for each, expected in forks:
        assert [*each] == expected
        assert [each[index] for index in range(-len(each), len(each))] == 2 * expected
        assert all(0 < len(page) <= PAGE_ITEMS_MAX for page in each.pieces())
        for index in (len(each), -len(each) - 1):
            with pytest.raises(IndexError):
                each[index]


@pytest.mark.parametrize("count", [0, 1, PAGE_ITEMS_MAX + 1, 1000])
def test_the_first_item_from_a_key_on_is_found(count: int) -> None:
    paged: PagedList[int] = PagedList()
    for number in range(count):
        paged.append(number)
    for wanted in range(2 * count + 1):
        assert paged.find(wanted, lambda item: 2 * item) == (wanted + 1) // 2
