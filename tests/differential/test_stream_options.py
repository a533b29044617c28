"""The stream options and BITOP operators of Redis 8.2 to 8.8, compared with Redis 8.8."""

import re
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from tests.differential.servers import Servers, compare_in_every_context, running_servers
from tests.support.scale import scaled
from tests.support.tools import need_tool

FUTURE = "900000000000000"
"""After an entry at this time, XADD * gives the same IDs on both servers."""
WORDS = {
    "KEY": "s|s|s|s|t|t|none|text",
    "NAME": "g|g|g|h",
    "WHO": "a|b",
    "ID": "1|2|3|4|5|6|7|9",
    "ADDED": f"1|{FUTURE}-1|{FUTURE}-2|{FUTURE}-3|x",
    "NUMBER": "0|1|2|3|5|-1|x",
    "POLICY": "|KEEPREF|DELREF|ACKED|acked",
    "MODE": "SILENT|FAIL|fail|FATAL|FATAL|x",
    "EXTRA": "||||FORCE|FORCE|RETRYCOUNT 3|RETRYCOUNT -1|RETRYCOUNT|IDS 1 2|x",
    "SOME": "|COUNT 1|COUNT 2|COUNT 3 NOACK",
    # Distinct times: Redis orders deliveries within a millisecond by their commands.
    "AGED": "|".join(f"{n} TIME {60_000 * (n * 5 % 7 + 1)}" for n in range(1, 8)),
    "ONCE": "IDMP p 1|IDMP p 2|idmp p 3|IDMP q 1|IDMPAUTO p|IDMPAUTO q|",
    "FIELDS": "f v|f w|f v g w|g w f v|f v f v|fv g w|f",
    "SETTING": "|IDMP-MAXSIZE 2|idmp-maxsize 100|IDMP-MAXSIZE 10001|IDMP-DURATION 50|IDMP-DURATION",
    "OPERATOR": "DIFF|diff1|ANDOR|ONE|XOR|x",
    "BITS": "a|b|c|d|d|none",
    "TEXT": "abc|0z|~~~~|\x01\x7f",
    "SIZE": "0|50|100|120|199|200|260|349",
    "ROUGHLY": "||~",
    "LIMITED": "||LIMIT 100|LIMIT 150|LIMIT 0",
    "FAR": "1|2|50|99|100|101|150|200|201|300|350",
}
GROUPS = """XNACK KEY NAME MODE IDS 2 ID ID EXTRA;XNACK s g MODE EXTRA IDS NUMBER ID ID;XDEL s ID
XREADGROUP GROUP NAME WHO SOME CLAIM 600000 STREAMS s >;XREADGROUP GROUP NAME WHO SOME STREAMS s >
XREADGROUP GROUP g WHO SOME CLAIM 600000 STREAMS s t > >;XREAD CLAIM NUMBER STREAMS s 0
XREADGROUP GROUP g WHO CLAIM NUMBER STREAMS s ID;XCLAIM s NAME WHO 0 AGED;XCLAIM s g WHO 600000 ID
XCLAIM s g WHO 0 AGED;XAUTOCLAIM s g WHO 600000 ID COUNT 1;XACK s NAME ID;XPENDING s NAME
XPENDING s NAME - + 9;XPENDING s g IDLE 600000 - + 9;XTRIM s POLICY MAXLEN NUMBER POLICY
XACKDEL s g POLICY IDS 1 ID;XNACK s g FAIL IDS 2 ID ID;XGROUP DELCONSUMER s g WHO
COPY s t REPLACE"""
PRODUCERS = """XADD KEY NOMKSTREAM ONCE * FIELDS;XADD s ONCE * FIELDS
XADD s ONCE POLICY MAXLEN 5 ONCE * f v
XADD s ONCE ID f v;XCFGSET KEY SETTING SETTING;XINFO STREAM KEY;XINFO STREAM s;COPY s t REPLACE
COPY t s REPLACE;XIDMPRECORD KEY WHO ID ADDED;XIDMPRECORD s p ID ADDED;XDEL s ADDED"""
BITMAPS = """SET BITS TEXT;BITOP OPERATOR BITS BITS BITS BITS;BITOP OPERATOR BITS BITS;GET BITS
BITOP OPERATOR BITS BITS BITS;BITOP OPERATOR a KEY BITS;SETBIT d 70000 1;MGET a b c d"""
TRIMMING = """XTRIM s POLICY MAXLEN ROUGHLY SIZE LIMITED;XTRIM s MINID ROUGHLY FAR POLICY;XLEN s
XTRIM s ACKED MAXLEN ROUGHLY SIZE;XACK s NAME FAR FAR FAR;XDEL s FAR;XPENDING s NAME
XREADGROUP GROUP NAME a COUNT 120 NOACK STREAMS s >;XREADGROUP GROUP NAME a COUNT 3 STREAMS s >"""


def entries(key: str, count: int) -> list[str]:
    groups = [f"XGROUP CREATE {key} {name} 0" for name in "gh"]
    return [*(f"XADD {key} {number} f v" for number in range(1, count + 1)), *groups]


SUBJECTS = {
    "groups": (
        [
            *entries("s", 7),
            *entries("t", 2),
            "XREADGROUP GROUP g a COUNT 5 STREAMS s >",
            "XNACK s g FAIL IDS 2 4 2",
            "XINFO STREAM s FULL",
        ],
        GROUPS,
        "XPENDING s g - + 9",
    ),
    "producers": ([f"XADD {key} {FUTURE} f v" for key in "st"], PRODUCERS, "XINFO STREAM t"),
    "bitmaps": (["SET a foo", "SET b ba", "SET c quux"], BITMAPS, "GET a"),
    "trimming": (entries("s", 350), TRIMMING, "XRANGE s - +"),
}


@pytest.fixture(scope="module", params=scaled([4], [1, 4]))
def servers(request: pytest.FixtureRequest, module_path: Path) -> Iterator[Servers]:
    directory, program = module_path / str(request.param), need_tool("redis-server")
    with running_servers(directory, groups=request.param, program=program) as running:
        yield running


@pytest.mark.parametrize("subject", SUBJECTS)
def test_random_commands_behave_as_in_redis(servers: Servers, subject: str) -> None:
    random, (begin, templates, end) = Random(1), SUBJECTS[subject]
    for _ in range(scaled(2, 40)):
        lines = ["SET text v", *begin]
        for template in random.choices(re.split("[;\n]", templates), k=40):
            words = [random.choice(WORDS.get(word, word).split("|")) for word in template.split()]
            lines.append(" ".join(words))
        compare_in_every_context(servers, [*lines, end])
