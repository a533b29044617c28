"""Random commands that are split or shortened across groups have the results of one group."""

from collections.abc import Callable, Iterator
from random import Random

import pytest

from rafter_kv.server.transactions import excerpts
from tests.kv.server.transactions.kit import Client, connected

Case = Callable[[Random], tuple[list[str], list[str]]]
"""Returns the commands that make some data, and those whose replies are compared."""


def sets(random: Random) -> tuple[list[str], list[str]]:
    fill = [
        f"SADD {key} " + " ".join(f"m{n}" for n in random.sample(range(400), count))
        for key, count in zip("abc", (300, 200, random.choice((3, 250))), strict=True)
    ]
    checks = []
    for _ in range(4):
        keys, to = " ".join(random.choices([*"aabbcc", "none"], k=3)), random.choice("cd")
        checks += [f"SINTER {keys}", f"SINTERCARD 3 {keys} LIMIT {random.choice((0, 7))}"]
        checks += [f"SUNION {keys}", f"PEXPIRE {to} 900000", f"SUNIONSTORE {to} {keys}"]
        checks += [f"SMEMBERS {to}", f"TTL {to}", f"SDIFF {keys}"]
    return fill, checks


def small_sets(random: Random) -> tuple[list[str], list[str]]:
    fill = [
        f"SADD {key} " + " ".join(f"{prefix}{n}" for n in random.sample(range(12), count))
        for prefix in [random.choice(("", "m"))]
        for key in "abcd"
        for count in [random.randrange(1, 12)]
    ]
    checks = [
        f"{name} " + " ".join(random.choices([*"aabbccdd", "none", "text"], k=count))
        for name in ("SINTER", "SUNION", "SDIFF")
        for count in (2, 2, 3, 4, 14, 20)
    ]
    return [*fill, "SET text 1"], checks


def many_keys(random: Random) -> tuple[list[str], list[str]]:
    checks = []
    for count in (random.randrange(120, 135), random.randrange(250, 260), 700, 2100):
        keys = [f"k{random.randrange(count)}" for _ in range(count)]
        checks.append("MSET " + " ".join(f"{key} {at}" for at, key in enumerate(keys)))
        checks.append("DEL " + " ".join(random.sample(keys, count // 2)))
        checks += [f"{name} " + " ".join(keys) for name in ("MGET", "EXISTS")]
    return [], checks


def sorts(random: Random) -> tuple[list[str], list[str]]:
    elements = [str(random.randrange(30)) for _ in range(random.choice((8, 300)))]
    kinds = "SET w{} {}", "HSET w{} f {} g 1", "RPUSH w{} {}", "SET o{} {}", "HSET o{} g {}"
    fill = [random.choice(kinds).format(n, random.randrange(9)) for n in [*range(30)] * 2]
    fill.append(random.choice(("RPUSH w7", "SADD w7")) + " " + " ".join(elements))
    options = "BY w*", "BY w*->f", "BY no", "GET #", "GET o*", "GET w*->g", "GET o*->g", "GET w*"
    checks = []
    for _ in range(10):
        chosen = random.choices([*options, "LIMIT 2 3", "DESC", "ALPHA", "STORE o3"], k=4)
        checks += ["SORT w7 " + " ".join(chosen), "LRANGE o3 0 -1"]
    return ["DEL w7", fill[-1], *fill[:-1]], checks


def streams(random: Random) -> tuple[list[str], list[str]]:
    fill = [f"XADD s{n} {entry}-1 f v" for n in range(12) for entry in range(1, n % 3 + 2)]
    fill += [f"XGROUP CREATE s{n} g 0" for n in range(12)] + ["SET text 1"]
    checks = []
    for _ in range(8):
        count = random.choice((2, 6, 20))
        keys = [f"s{random.randrange(12)}" for _ in range(count)]
        ids = random.choices(("0", "1-1", "2-1", "$"), k=count)
        checks.append("XREADGROUP GROUP g c COUNT 1 STREAMS " + " ".join(keys + [">"] * count))
        if random.random() < 0.4:
            keys[random.randrange(count)], ids[random.randrange(count)] = "text", "bad"
        checks.append("XREAD STREAMS " + " ".join(keys + ids))
    many = [f"s{n}" for n in range(600, -1, -1)]
    return fill, [*checks, "XREAD STREAMS " + " ".join(many + ["1-1"] * len(many))]


@pytest.fixture(scope="module")
def clients() -> Iterator[list[Client]]:
    with connected(1) as one, connected(4) as four:
        yield [one, four]


def compare(clients: list[Client], case: Case, seed: int) -> None:
    fill, checks = case(Random(seed))
    for client in clients:
        client.pipeline("FLUSHALL", *fill)
    for line in checks:
        expected = clients[0].run(line)
        assert clients[1].run(line) == expected, line
        if line.split()[0] in ("SDIFF", "SINTER", "SUNION", "XREAD"):  # alone they take no locks
            assert clients[1].multi(line) == [expected], line


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("case", [sets, small_sets, many_keys, sorts, streams])
def test_replies_and_their_order_are_the_same(clients: list[Client], case: Case, seed: int) -> None:
    compare(clients, case, seed)


def test_sets_that_travel_as_dumps_have_the_same_results(
    clients: list[Client], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(excerpts, "_LISTED_MAX", 100)
    compare(clients, sets, 0)
