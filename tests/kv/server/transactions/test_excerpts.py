"""Across groups, a command fetches only what it reads of a large value, with the same effect."""

from collections.abc import Iterator
from typing import Any

import pytest

from tests.kv.server.transactions.kit import Client, connected

SIZE = 600
TRAVELING_BYTES_MAX = 10_000
"""Less than any of the large values has."""
NAMES = [f"{number:020}" for number in range(SIZE)]
M1, M2, M3 = NAMES[1:4]
VALUES = {
    "{a}set": "SADD # " + " ".join(NAMES),
    "{c}set": "SADD # " + " ".join(NAMES[2:]),
    "{c}some": "SADD # " + " ".join([*NAMES[:63], *map(str, range(SIZE))]),
    "{a}zset": "ZADD # " + " ".join(f"{at / 10} {name}" for at, name in enumerate(NAMES)),
    "{c}zeros": "ZADD # " + " ".join(f"-0 {name}" for name in NAMES[1:]),
    "{a}geo": "GEOADD # "
    + " ".join(f"{n % 30 / 50} {n // 30 / 50} {m}" for n, m in enumerate(NAMES)),
    "{a}list": "RPUSH # " + " ".join(NAMES * 2),
    "{a}hash1": "HSET # " + " ".join(f"{name} {name}" for name in NAMES),
    "{a}text1": "SET # " + "".join(NAMES * 2),
    "{a}json": "JSON.SET # $ [" + ",".join(f'"{name}"' for name in NAMES * 2) + "]",
    "{b}set": f"SADD # {M3} {M1} other",
    "{b}zset": f"ZADD # 0.7 {M1} inf {M2} 1 {M3} 5 other",
    "{b}ids": "SADD # 1 2",
    "{b}text": "SET # text",
}
IN_PART = [
    "SINTER {a}set {b}set {c}set",
    "SINTER {a}set {b}none",
    "SINTER {a}set {b}zset",
    "SINTERSTORE {a}set {a}set {b}set",
    "SINTERSTORE {a}set {a}set {b}ids",
    "SINTERSTORE {b}none {a}set {b}none",
    "SINTERCARD 2 {a}set {c}set LIMIT 3",
    "SINTERCARD 2 {a}set {b}set LIMIT 0",
    "SINTERCARD 2 {a}set {b}set LIMIT x",
    "SDIFF {b}set {a}set {b}ids",
    "SDIFFSTORE {a}set {b}none {a}set",
    "SUNION {b}set {a}list",
    "SUNIONSTORE {a}hash1 {b}set {b}ids",
    "ZINTER 3 {a}zset {c}set {b}zset WEIGHTS 1 -1e17 1e17 WITHSCORES",
    "ZINTER 3 {a}set {c}set {b}set WEIGHTS 1 -1e17 1e17 WITHSCORES",
    "ZINTER 2 {c}zeros {b}zset AGGREGATE MIN WITHSCORES",
    "ZINTER 2 {a}zset {b}zset WEIGHTS 1",
    "ZINTERSTORE {a}zset 3 {a}zset {b}zset {a}zset weights 2 0 3",
    "ZINTERCARD 2 {a}zset {c}zeros LIMIT 3",
    "ZDIFF 3 {b}zset {c}set {b}ids WITHSCORES",
    "ZDIFFSTORE {c}zeros 2 {b}set {a}zset",
    "ZRANGESTORE {b}new {a}zset 5 9",
    "ZRANGESTORE {c}set {a}zset 9 5",
    "ZRANGESTORE {b}new {a}zset 50 (1 BYSCORE rev LIMIT 7 3",
    "ZRANGESTORE {b}new {c}zeros - + BYLEX LIMIT 7 3",
    "ZRANGESTORE {b}new {a}zset 0 x",
    "ZRANGESTORE {b}new {a}zset 0 1 WITHSCORES",
    "ZRANGESTORE {b}new {a}set 0 1",
    f"GEOSEARCHSTORE {{b}}new {{a}}geo FROMMEMBER {M3} BYRADIUS 3 km COUNT 3 STOREDIST",
    "GEOSEARCHSTORE {b}new {a}geo FROMMEMBER nobody BYRADIUS 3 km",
    "GEOSEARCHSTORE {b}new {a}geo FROMLONLAT 0.2 0.2 BYBOX 900 900 km COUNT 70 ANY",
    "GEORADIUS {a}geo 0.2 0.2 3 km STORE {c}set",
    f"GEORADIUSBYMEMBER {{a}}geo {M3} 3 km STOREDIST {{b}}new",
    "SORT {a}list BY nosort LIMIT 4 3 DESC STORE {c}set",
    "SORT {a}zset BY nosort LIMIT 4 3 DESC GET # GET {b}*",
    f"SORT {{b}}ids BY {{a}}hash*->{M2} GET {{a}}hash*->{M3} GET {{a}}hash* STORE {{a}}text1",
    "SORT {a}hash1 STORE {b}new",
    "BITOP NOT {a}text1 {b}text",
    "PFMERGE {a}list {b}none",
    "RENAMENX {a}set {b}set",
    "COPY {a}set {b}set",
    "COPY {a}set {b}set DB 0",
    "COPY {b}set {a}set DB 0 REPLACE",
    "COPY {a}set {b}new DB 99",
    "COPY {a}set {b}new BAD",
    "SDIFF {a}set {a}set {b}set",
    "ZDIFFSTORE {b}new 3 {a}zset {c}set {a}zset",
    "SINTERCARD 2 {a}set {c}set LIMIT -1",
    "ZUNION 2 {a}zset {c}set BAD",
    "ZUNION 2 {a}list {c}set BAD",
    "ZINTERSTORE {b}new 2 {a}zset {c}set WEIGHTS 1 x",
    "GEOSEARCHSTORE {b}new {a}geo FROMLONLAT 0 0 BYRADIUS 900 km BAD",
    "SORT {a}list STORE {b}new BAD",
    "LMOVE {a}list {b}new UP LEFT",
    "BITOP BAD {b}new {a}text1",
    "BITOP OR {b}new {a}text1 {b}set",
    "LCS {a}text1 {b}text BAD",
    "LCS {a}text1 {b}set",
    "PFMERGE {a}text1 {b}none",
    "PFCOUNT {a}text1 {b}set",
    "JSON.MSET {b}new $ 1 {a}set $ 1",
    "JSON.MSET {a}json $[0] 1 {b}new $[ 1",
    "JSON.MSET {a}json $[0] 1 {b}new $ 1 {b}new $ 2 {b}none .a 1 {a}json $ x {c}set $ 1",
    "JSON.MSET {b}new $ 1 {a}json $ x {b}none .a 1 {c}set $ 1",
]
WHOLE = [
    "SINTERCARD 2 {a}set {c}set",
    "SINTERCARD 2 {a}set {c}set LIMIT 599",
    "SINTERCARD 2 {a}set {c}some LIMIT 64",
    "ZINTERCARD 2 {a}zset {c}some LIMIT 64",
    "SDIFF {a}set {c}set",
    "ZUNIONSTORE {a}zset 2 {a}zset {b}set",
    "ZRANGESTORE {b}new {c}zeros 0 200 REV",
    "ZRANGESTORE {b}new {c}zeros + - BYLEX REV",
    "SORT {b}ids GET {a}text* STORE {a}text1",
    "SORT {a}set BY nosort LIMIT 0 3 STORE {b}new",
    "BITOP OR {a}text1 {a}text1 {b}text",
    "BITOP DIFF {b}new {a}text1 {b}text",
    "LCS {a}text1 {b}text IDX MINMATCHLEN 1",
    "COPY {a}zset {b}new DB 0",
]


@pytest.fixture(scope="module")
def clients() -> Iterator[list[Client]]:
    with connected(1) as one, connected(4) as four:
        for client in (one, four):
            client.pipeline(*[line.replace("#", f"{key}.kept") for key, line in VALUES.items()])
        yield [one, four]


def effect(client: Client, line: str) -> list[Any]:
    """Return the reply, and what the keys that the command names hold afterwards."""
    keys = [key for key in VALUES if key.rstrip("1") in line]
    client.run("DEL {b}new")
    for key in keys:
        client.pipeline(f"COPY {key}.kept {key} REPLACE", f"EXPIREAT {key} 99000000000")
    usual_bytes = client.lanes.bytes_max
    client.lanes.bytes_max = TRAVELING_BYTES_MAX if line in IN_PART else usual_bytes
    found = [client.run(line)]
    client.lanes.bytes_max = usual_bytes
    for key in [*keys, "{b}new", "{b}none"]:
        is_sorted = client.run(f"TYPE {key}") == "+zset"  # whose DUMP has no fixed order
        read = f"ZRANGE {key} 0 -1 WITHSCORES" if is_sorted else f"DUMP {key}"
        found += client.pipeline(read, f"EXPIRETIME {key}", f"OBJECT ENCODING {key}")
    return found


@pytest.mark.slow
@pytest.mark.parametrize("line", IN_PART + WHOLE)
def test_a_command_has_the_effect_that_it_has_in_one_group(
    clients: list[Client], line: str
) -> None:
    assert effect(clients[1], line) == effect(clients[0], line)


def test_an_excerpt_has_the_earlier_writes_of_its_transaction(clients: list[Client]) -> None:
    lines = "COPY {a}set.kept a", "SADD a new", f"SREM a {M1}", f"SADD b new {M1}", "SINTER a b"
    assert clients[1].multi(*lines)[-1] == [b"new"]


def test_documents_are_set_after_others_of_their_transaction_were_refused(
    clients: list[Client],
) -> None:
    lines = "JSON.MSET {a}j $ 1 {b}j $ x", "JSON.MSET {a}j $ 2 {b}j $ 3", "JSON.MGET {a}j {b}j ."
    assert clients[1].multi(*lines)[1:] == ["+OK", [b"2", b"3"]]
