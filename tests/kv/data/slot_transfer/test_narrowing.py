import pytest

from tests.kv.data.slot_transfer.kit import Move

LISTS = ["RPUSH a 1 2 3", "RPUSH b 4 5 6"]
STREAMS = [each % key for key in "ab" for each in ("XADD %s 1 f v", "XGROUP|CREATE CREATE %s g 0")]


@pytest.mark.parametrize(
    ("setup", "command"),
    [
        (LISTS, "LMOVE a b left RIGHT"),
        (LISTS, "BLMOVE a b RIGHT left 0"),
        (LISTS, "BRPOPLPUSH a b 0"),
        (LISTS, "RPOPLPUSH a a"),
        (LISTS, "LMPOP 3 none a b LEFT COUNT 2"),
        (LISTS, "SORT a DESC STORE b"),
        ([*LISTS, "SET c x"], "RPOPLPUSH a c"),
        ([*LISTS, "@1 SET a x"], "MOVE a 1"),
        ([*LISTS, "EXPIRE a 9"], "EXPIRE a -1 NX"),
        (["SADD a 1 2", "SADD b 3"], "SMOVE a b 1"),
        (["SADD a 1 2", "SADD b 3"], "SMOVE a b 4"),
        (["ZADD a 1 x 2 y", "ZADD b 1 z"], "BZPOPMIN a b 0"),
        (STREAMS, "XREADGROUP GROUP g c STREAMS a b > 0"),
        (STREAMS, "XREADGROUP GROUP g c STREAMS a none > >"),
    ],
)
def test_a_command_is_repeated_for_each_followed_key_alone(setup: list[str], command: str) -> None:
    move = Move()
    move.begin(follows_all=True)
    move.round()
    move.source.run(*setup)
    move.round()
    move.source.run(command)
    move.finish()
