"""Commands cannot tell a field that has expired from one that was deleted."""

import pytest

from rafter_kv.data.machine.effects import begin_command
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import LongResult, Result

COMMANDS = """HGET h f9,HMGET h f9 a,HEXISTS h f9,HSTRLEN h f9,HLEN h,HGETALL h,HKEYS h,HVALS h
HRANDFIELD h,HRANDFIELD h -3 WITHVALUES,HSCAN h 0 COUNT 500,HSCAN h 0 NOVALUES COUNT 500,DUMP h
EXISTS h,TYPE h,HSET h f9 x,HSETNX h f9 x,HINCRBY h f9 1,HINCRBYFLOAT h f9 1,HDEL h f9,HDEL h a
HTTL h FIELDS 1 f9,HPERSIST h FIELDS 1 f9,HEXPIRE h 9 FIELDS 1 f9,HGETDEL h FIELDS 2 f9 a,DEL h
HSETEX h FNX KEEPTTL FIELDS 1 f9 x,HSETEX h FXX FIELDS 1 f9 x,HGETEX h PERSIST FIELDS 1 f9
SORT names BY nosort GET *->f9,SETNX h v,RENAME h g"""


def run(keyspace: KeySpace, line: str, now_ms: int) -> Result:
    result = begin_command(keyspace, line.encode().split(), now_ms)
    return result.whole() if isinstance(result, LongResult) else result


@pytest.mark.parametrize("count", [10, 200])
@pytest.mark.parametrize("first", ["HSET h a 1", "DEL h"])
def test_expired_fields_are_hidden_before_they_are_removed(count: int, first: str) -> None:
    pairs = " ".join(f"f{number} 1" for number in range(count))
    for command in COMMANDS.replace("\n", ",").split(","):
        expired, deleted = Databases().first, Databases().first
        for keyspace in (expired, deleted):
            run(keyspace, first, 1)
            run(keyspace, "RPUSH names h", 1)
        run(expired, f"HSETEX h PXAT 10 FIELDS {count} {pairs}", 1)
        for line in (command, "DUMP h"):
            assert run(expired, line, 10) == run(deleted, line, 10), command
