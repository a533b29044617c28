"""Large whole scores keep their digits. Text that can reach the state does so from level 9."""

import pytest

from tests.kv.data.commands.stream_kit import Group
from tests.kv.data.lua_runtime import kit
from tests.kv.server.transactions.kit import connected, script

SCORE, ROUNDED = b"1009651914519660544", b"1009651914519660500"
BY_LEVEL = pytest.mark.parametrize(("level", "text"), [(8, ROUNDED), (9, SCORE)])


@BY_LEVEL
def test_a_logged_zscan_has_the_digits_of_its_entrys_level(level: int, text: bytes) -> None:
    group = Group(level=level)
    group("ZADD z", SCORE, b"m")
    assert group("ZSCAN z 0") == [b"0", [b"m", text]]


@BY_LEVEL
@pytest.mark.parametrize("groups", [1, 4])
@pytest.mark.parametrize(
    "score",
    [
        "redis.call('zscore', 'a', 'm')",
        "redis.call('zrange', 'a', 0, 0, 'withscores')[2]",
        "redis.call('zscan', 'a', 0)[2][2]",
    ],
)
def test_a_script_stores_the_digits_of_the_clusters_level(
    score: str, groups: int, level: int, text: bytes
) -> None:
    with connected(groups) as client:
        client.front.feature_level = level
        client.run([b"ZADD", b"a", SCORE, b"m"])
        for databases in client.front.databases.values():
            databases.level = level  # as after an entry of that level
        client.run(script(f"redis.call('set', 'b', {score})", "a b"))
        assert client.run("MGET b") == [text]
        assert client.run("ZSCORE a m") == SCORE


def test_a_script_in_a_log_of_level_1_replays_with_the_digits_that_it_saw() -> None:
    source = (
        f"redis.call('zadd', 'z', '{SCORE.decode()}', 'm') return redis.call('zscore', 'z', 'm')"
    )
    assert kit.Group().eval(source) == ROUNDED
