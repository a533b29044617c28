"""MSETEX, XDELEX and XACKDEL: replies, state and keyspace events, compared with Redis 8."""

import re
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from tests.differential.servers import Servers, compare_in_every_context, running_servers
from tests.support.scale import scaled
from tests.support.tools import need_tool

WORDS = {
    "KEY": "a|b|c|d|{a}2",
    "OPTION": "||||NX|XX|xx|KEEPTTL|EXAT 9000000000|pxat 8000000000000|PXAT 1",
    "WRONG": "GET|PERSIST|IFEQ v|EX|EX 0|PX x|EX 9223372036854775807|IDS|IDS 1 x",
    "NUMBER": "0|-1|01|x|1|2|3|2147483647|2147483648",
    "POLICY": "|KEEPREF|DELREF|ACKED|acked",
    "NAME": "g|h",
    "ID": "1|2|3|4|5|6|7-0|9",
}
STRINGS = """MSETEX 1 KEY ID OPTION;MSETEX 3 KEY ID KEY ID KEY ID OPTION OPTION;DEL KEY KEY KEY
MSETEX 2 KEY ID KEY ID OPTION OPTION;MSETEX 2 KEY 1 KEY 2 OPTION WRONG;MSETEX NUMBER KEY 1 KEY 2
RPUSH KEY x;MGET a b c d {a}2;PEXPIRETIME KEY;PEXPIRETIME KEY"""
STREAMS = """XDELEX s POLICY IDS 1 ID;XDELEX s IDS 2 ID ID POLICY;XACKDEL s NAME POLICY IDS 2 ID ID
XACKDEL s NAME IDS 1 ID POLICY POLICY;XDELEX s POLICY IDS NUMBER ID x;XDELEX KEY IDS 1 x OPTION
XACKDEL s NAME IDS NUMBER ID WRONG;XACKDEL KEY g IDS 1 ID;XGROUP CREATE s NAME 0;XPENDING s NAME
XREADGROUP GROUP NAME c COUNT 3 STREAMS s >;XREADGROUP GROUP NAME d STREAMS s >;XRANGE s - +"""


@pytest.fixture(scope="module", params=scaled([4], [1, 4]))
def servers(request: pytest.FixtureRequest, module_path: Path) -> Iterator[Servers]:
    directory, program = module_path / str(request.param), need_tool("redis-server")
    with running_servers(directory, groups=request.param, program=program) as running:
        yield running


@pytest.mark.parametrize("templates", [STRINGS, STREAMS], ids=["strings", "streams"])
def test_random_commands_behave_as_in_redis(servers: Servers, templates: str) -> None:
    random = Random(1)
    for _ in range(scaled(4, 60)):
        lines = ["SET a 1", *(f"XADD s {number} f v" for number in range(1, 8))]
        lines += ["XGROUP CREATE s g 0", "XGROUP CREATE s h 0"][: random.randrange(3)]
        for template in random.choices(re.split("[;\n]", templates), k=40):
            words = [random.choice(WORDS.get(word, word).split("|")) for word in template.split()]
            lines.append(" ".join(words))
        compare_in_every_context(servers, lines)


def test_long_commands_behave_as_in_redis(servers: Servers) -> None:
    numbers = " ".join(map(str, range(1, 1201)))
    lines = [f"MSETEX 600 {numbers} {options}" for options in ("XX", "NX EX 999", "NX", "EX 0")]
    lines += ["GET 1199", "PERSIST 1199", "XADD s 1 f v", "XADD s 1100 f v", "XGROUP CREATE s g 0"]
    lines += ["XREADGROUP GROUP g c COUNT 1 STREAMS s >", f"XDELEX s IDS 1201 {numbers} x"]
    lines += [f"{head} IDS 1200 {numbers}" for head in ("XACKDEL s g", "XDELEX s", "XDELEX none")]
    compare_in_every_context(servers, lines)
