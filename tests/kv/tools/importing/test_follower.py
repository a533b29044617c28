from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from rafter_kv.tools.importing import follower as module
from rafter_kv.tools.importing.eviction_check import KeysMissing
from rafter_kv.tools.importing.follower import Follower
from rafter_kv.tools.importing.replica_link import ReplicaLink
from tests.kv.data.rdb.contents import contents, play
from tests.kv.data.rdb.redis_values import ask
from tests.kv.tools.importing.imports import AT_ONCE, client_of
from tests.support.redis_server import RealRedis, running_redis
from tests.support.tools import need_tool
from tests.support.waiting import wait_for

Scene = tuple[RealRedis, RealRedis, Follower]


@pytest.fixture
def scene(tmp_path: Path) -> Iterator[Scene]:
    program = need_tool("redis-server")
    with (
        running_redis(tmp_path, *AT_ONCE, program=program) as source,
        running_redis(tmp_path, program=program) as target,
        client_of(source.port) as reading,
        client_of(target.port) as writing,
        closing(ReplicaLink(reading.open_connection)) as link,
    ):
        history = wait_for(lambda: link.history, "the file has arrived")
        assert history is not None
        yield source, target, Follower(history, 0, reading, writing, lambda: None)


def test_what_replaying_gets_wrong_is_copied_again(scene: Scene) -> None:
    source, target, follower = scene
    play(target, "SET stray 1")
    while follower.compare_some():
        pass
    play(source, "SELECT 4; MULTI; SET session x PX 50; PERSIST session; EXEC; SET clock x PX 50")
    play(source, "XADD s 1 a b; XADD s 2 a b; XDELEX s IDS 1 1; INCR n")
    play(source, "XGROUP CREATE s g 0; XREADGROUP GROUP g c STREAMS s >; XACKDEL s g IDS 1 2")
    play(source, "MSETEX 2 a 1 b 2 NX EX 999; XADD t 1 a b; XGROUP CREATE t g $")
    play(source, "XNACK t g FAIL IDS 1 1 FORCE; XACKDEL t g IDS 1 1")
    wait_for(lambda: not ask(source, "EXISTS", "clock"), "the first deadline has passed")
    follower.finish()
    assert contents(target.port) == contents(source.port)
    assert (follower.repaired, follower.different) == (2, {})
    play(source, "ARSET array 0 x")
    follower.finish()
    assert [*follower.different] == [(4, b"array")]


def test_a_repeated_request_adds_no_entry(scene: Scene) -> None:
    source, target, follower = scene
    requests = "XADD s IDMP p 1 * f v; XADD s IDMPAUTO p * f w; XADD t MAXLEN 0 IDMP p 1 * f v"
    play(source, f"{requests}; {requests}; XADD s * f later")
    follower.finish()
    play(target, requests)
    assert (follower.repaired, contents(target.port)) == (0, contents(source.port))
    assert ask(target, "XADD", "t", "IDMP", "p", 1, "*", "f", "v") == ask(
        source, "XADD", "t", "IDMP", "p", 1, "*", "f", "v"
    )


@pytest.mark.slow
def test_keys_that_change_during_the_comparison_are_not_copied(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, target, follower = scene
    monkeypatch.setattr(module, "CHANGED_KEYS_KEPT", 2)
    monkeypatch.setattr(module, "CHANGED_KEYS_MAX", 30)
    for number in range(50):
        play(
            source,
            f"RPUSH hot {number}; MSET" + "".join(f" k{at} {number}" for at in range(number + 1)),
        )
        if not follower.compare_some():
            follower.catch_up()
    assert follower.compared > 100
    follower.finish()
    assert (follower.repaired, contents(target.port)) == (0, contents(source.port))


@pytest.mark.slow
def test_a_key_that_is_evicted_after_its_comparison_is_missed(scene: Scene) -> None:
    source, target, follower = scene
    play(source, "MSET a 1 b 2")
    follower.finish()
    play(target, "CONFIG SET maxmemory-policy allkeys-lru; DEL a")
    with pytest.raises(KeysMissing, match=r"^1 keys"):
        follower.check_evictions()
