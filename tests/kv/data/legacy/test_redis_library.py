"""What `redis` does that depends on the server. The rest: test_against_redis.py."""

import pytest

from rafter_kv.data.state.event_sink import EventSink
from tests.kv.data.lua_runtime.kit import Group


def test_the_leader_emits_what_scripts_publish_and_log() -> None:
    group = Group(replicas=3)
    told: list[tuple[object, bytes]] = []
    for machine in group.machines:
        machine.scripts.publish = lambda channel, text: told.append((channel, text))
        machine.scripts.log = lambda level, text: told.append((level, text))
    assert group.eval("return redis.call('publish','news','hello')") == 0
    group.eval("redis.log(redis.LOG_WARNING,'a',5,'b') for i=1,1e6 do end redis.log(2,'c')")
    assert told == [(b"news", b"hello"), (3, b"a 5 b"), (2, b"c")]


def test_each_write_of_a_script_emits_its_event() -> None:
    group = Group()
    told: list[bytes] = []
    sink = EventSink(lambda _database, event, _key: told.append(event), 0)
    group.machines[0].databases.set_events(sink)
    group.eval("redis.call('set','a',1) redis.call('get','a') redis.call('del','a')")
    assert told == [b"new", b"set", b"del"]


def test_numbers_are_arguments_in_the_digits_of_redis_7_2() -> None:
    group = Group()
    group.eval("redis.call('rpush','l',0.1,1e15,1e17,3.0,-2.5,1e300)")
    found = group.run("LRANGE", "l", 0, -1)
    assert found == [b"0.1", b"1000000000000000", b"100000000000000000", b"3", b"-2.5", b"1e+300"]


@pytest.mark.slow
def test_values_of_a_script_have_the_limit_of_all_values() -> None:
    group = Group()
    script = "return redis.pcall('set','a',string.rep('x',17000000))"
    assert "exceeds maximum allowed size" in str(group.eval(script))
