"""A typical call of each data command. `bench.costs.data.Placeholders` explains the braces.

A call that would use up or grow its value is followed, after a semicolon, by commands that undo it.
A command before `=>` prepares each call, and is not measured.
"""

from __future__ import annotations

import hashlib
from enum import Enum
from typing import NamedTuple

from rafter_kv.data.commands.table import DATA_COMMANDS


class Work(Enum):
    """Redis' documented complexity, as the factor by which ten times the size may cost more.

    The factors leave room for logarithms and CPU caches.
    """

    FEW = 3
    """Touches a few members, in constant or logarithmic time."""
    SEARCH = 20
    """Touches a few members, which it finds in linear time."""
    BULK = 25
    """Processes all members."""
    QUADRATIC = 200


class Sample(NamedTuple):
    """Commands for a kind of value in `bench.costs.data.KINDS`."""

    kind: str
    work: Work
    text: str

    @property
    def lines(self) -> list[str]:
        """The measured command, and those that undo it."""
        return self.text.rpartition(" => ")[2].split("; ")

    @property
    def preparation(self) -> str:
        """The command that precedes each call, if any."""
        return self.text.rpartition(" => ")[0]

    @property
    def name(self) -> str:
        """The name of the measured command in the command table."""
        return name_of(self.lines[0])

    @property
    def is_for_scripts(self) -> bool:
        """Whether a script may call it."""
        specs = [DATA_COMMANDS[name_of(line).encode()] for line in self.lines]
        return not any("noscript" in spec.flags for spec in specs)


def name_of(line: str) -> str:
    """Return the name of a command in the command table."""
    first, second, *_ = *line.split(), ""
    return first if first.encode() in DATA_COMMANDS else f"{first}|{second}"


def _of(kind: str, work: Work, *texts: str) -> list[Sample]:
    return [Sample(kind, work, text) for text in texts]


FEW, SEARCH, BULK = Work.FEW, Work.SEARCH, Work.BULK
_LATER = 4_000_000_000
_SHA = hashlib.sha1(b"return 1", usedforsecurity=False).hexdigest()
_LIBRARY = (
    "#!lua~name={name}^redis.register_function{{function_name='{name}',"
    "callback=function()~return~1~end,flags={{'no-writes'}}}}"
)
_LOAD = "FUNCTION LOAD REPLACE " + _LIBRARY.replace("{name}", "one")
PREPARATION = ("SCRIPT LOAD return~1", _LOAD.format())
"""What the samples of the kind "server" need."""
IN_REDIS = {"DELIFEQ {k} 1000": "DELEX {k} IFEQ 1000"}
"""The equivalents of commands that only Valkey has."""
REFUSED = ("OBJECT|FREQ",)
"""Commands that reply with an error under the default settings."""
_FIELD = "FIELDS 1 {m}"
_NEAR = "BYRADIUS 2 km"
_ADD = "XADD {k} {new} type view page {n}"
_CLAIM_NONE = "XREADGROUP GROUP group reader COUNT 1 CLAIM 90000000 STREAMS {k} >"
"""The first CLAIM of a group indexes its pending entries: once, like filling the stream."""

# fmt: off
SAMPLES = [
    *_of("word", FEW,
         "GET {k}", "SET {k} 1000", "SETNX {k} 1", "SETEX {k} 90000 1000",
         "PSETEX {k} 90000000 1000", "GETSET {k} 1000", "GETDEL {k}; SET {k} 1000",
         "GETEX {k} EX 90000", "MGET {k} {o}", "MSET {k} 1000 {o} 1000", "MSETNX {k} 1 {o} 1",
         "MSETEX 2 {k} 1000 {o} 1000 EX 90000", "DELIFEQ {k} 1000; SET {k} 1000",
         "DELEX {k} IFEQ 1000; SET {k} 1000", "INCR {k}", "DECR {k}", "INCRBY {k} 5",
         "DECRBY {k} 5", "INCRBYFLOAT {k} 1.5", "DEL {k}; SET {k} 1000", "UNLINK {k}; SET {k} 1000",
         "RESTORE copy 0 {dump} REPLACE", "RESTORE-ASKING copy 0 {dump} REPLACE"),
    *_of("string", FEW,
         "STRLEN {k}", "GETRANGE {k} {n} {n9}", "SUBSTR {k} {n} {n9}", "SETRANGE {k} {n} abc",
         "GETBIT {k} {n}", "SETBIT {k} {n} 1", "BITFIELD {k} INCRBY u8 {n} 1",
         "BITFIELD_RO {k} GET u8 {n}", "BITPOS {k} 1"),
    *_of("string", BULK,
         "GET {k}", "DIGEST {k}", "BITCOUNT {k}", "BITOP XOR result {k} {o}"),
    *_of("string", Work.QUADRATIC, "LCS {k} {o} LEN"),
    *_of("string", FEW, "APPEND {k} a"),
    *_of("hyperloglog", FEW, "PFADD {k} {m}", "PFCOUNT {k}"),
    *_of("hyperloglog", BULK, "PFCOUNT {k} {o}", "PFMERGE result {k} {o}"),
    *_of("hyperloglog", FEW, "PFCOUNT {k}; PFADD {k} new:{u}"),
    *_of("hash", FEW,
         "HGET {k} {m}", "HMGET {k} {m} {m9} missing", "HEXISTS {k} {m}", "HSTRLEN {k} {m}",
         "HLEN {k}", "HRANDFIELD {k}", "HRANDFIELD {k} 5 WITHVALUES", "HSCAN {k} 0",
         "HSET {k} {m} {u}", "HMSET {k} {m} {u}", "HSETNX {k} {m} 1", "HINCRBY {k} {m} 1",
         "HINCRBYFLOAT {k} {m} 1.5", "HDEL {k} {m}; HSET {k} {m} {n}",
         f"HGETDEL {{k}} {_FIELD}; HSET {{k}} {{m}} {{n}}",
         "EXISTS {k}", "TOUCH {k}", "TYPE {k}", "EXPIRE {k} 9{u}000", "PEXPIRE {k} 9{u}000000",
         f"EXPIREAT {{k}} {_LATER}", f"PEXPIREAT {{k}} {_LATER}000", "TTL {k}", "PTTL {k}",
         "EXPIRETIME {k}", "PEXPIRETIME {k}", "PERSIST {k}; EXPIRE {k} 90000",
         "RENAME {k} moved; RENAME moved {k}", "RENAMENX {k} moved; RENAMENX moved {k}",
         "OBJECT ENCODING {k}", "OBJECT FREQ {k}", "OBJECT IDLETIME {k}", "OBJECT REFCOUNT {k}",
         "MEMORY USAGE {k}"),
    *_of("hash", BULK, "HGETALL {k}", "HKEYS {k}", "HVALS {k}", "DUMP {k}",
         "COPY {k} copy REPLACE", "RESTORE copy 0 {dump} REPLACE"),
    *_of("expiring hash", FEW,
         "HGET {k} {m}", f"HTTL {{k}} {_FIELD}", f"HPTTL {{k}} {_FIELD}",
         f"HEXPIRETIME {{k}} {_FIELD}", f"HPEXPIRETIME {{k}} {_FIELD}",
         f"HEXPIRE {{k}} 90000 {_FIELD}", f"HPEXPIRE {{k}} 90000000 {_FIELD}",
         f"HEXPIREAT {{k}} {_LATER} {_FIELD}", f"HPEXPIREAT {{k}} {_LATER}000 {_FIELD}",
         f"HGETEX {{k}} EX 90000 {_FIELD}", f"HSETEX {{k}} EX 90000 {_FIELD} {{u}}",
         f"HPERSIST {{k}} {_FIELD}; HEXPIRE {{k}} 90000 {_FIELD}"),
    *_of("list", FEW,
         "LLEN {k}", "LRANGE {k} 0 9", "LRANGE {k} -10 -1", "LPOP {k}; RPUSH {k} {m}",
         "RPOP {k}; LPUSH {k} {m}", "LPUSH {k} {m}; LPOP {k}", "RPUSH {k} {m}; RPOP {k}",
         "LPUSHX {k} {m}; LPOP {k}", "RPUSHX {k} {m}; RPOP {k}", "BLPOP {k} 1; LPUSH {k} {m}",
         "BRPOP {k} 1; RPUSH {k} {m}", "LMPOP 1 {k} LEFT COUNT 2; LPUSH {k} {m} {m}",
         "BLMPOP 1 1 {k} LEFT; LPUSH {k} {m}", "LMOVE {k} {k} LEFT RIGHT",
         "BLMOVE {k} {k} LEFT RIGHT 1", "RPOPLPUSH {k} {k}", "BRPOPLPUSH {k} {k} 1",
         "LTRIM {k} 0 -2; LPUSH {k} {m}"),
    *_of("list", SEARCH,
         "LINDEX {k} {n}", "LSET {k} {n} {m}", "LPOS {k} {m}",
         "LINSERT {k} BEFORE {m} new; LREM {k} 1 new", "LREM {k} -1 last; RPUSH {k} last"),
    *_of("list", BULK, "LRANGE {k} 0 -1", "SORT {k} ALPHA LIMIT 0 10", "SORT_RO {k} ALPHA"),
    *_of("set", FEW,
         "SCARD {k}", "SISMEMBER {k} {m}", "SMISMEMBER {k} {m} {m9} missing", "SRANDMEMBER {k}",
         "SRANDMEMBER {k} 5", "SSCAN {k} 0", "SADD {k} {m}", "SREM {k} {m}; SADD {k} {m}",
         "SMOVE {k} other {m}; SMOVE other {k} {m}"),
    *_of("set", BULK,
         "SMEMBERS {k}", "SINTER {k} {o}", "SUNION {k} {o}", "SDIFF {k} {o}",
         "SINTERCARD 2 {k} {o}", "SINTERSTORE result {k} {o}", "SUNIONSTORE result {k} {o}",
         "SDIFFSTORE result {k} {o}"),
    *_of("set", FEW, "SPOP {k}; SADD {k} new:{u}"),
    *_of("set of integers", FEW, "SISMEMBER {k} 100{n}", "SREM {k} 100{n}; SADD {k} 100{n}"),
    *_of("set of integers", BULK, "SMEMBERS {k}"),
    *_of("sorted set", FEW,
         "ZCARD {k}", "ZSCORE {k} {m}", "ZMSCORE {k} {m} {m9} missing", "ZRANK {k} {m}",
         "ZREVRANK {k} {m}", "ZCOUNT {k} {n} +inf", "ZRANGE {k} {n} {n9} WITHSCORES",
         "ZREVRANGE {k} 0 9", "ZRANGEBYSCORE {k} {n} +inf LIMIT 0 10",
         "ZREVRANGEBYSCORE {k} {n9} {n}", "ZRANGESTORE result {k} {n} {n9}", "ZRANDMEMBER {k}",
         "ZRANDMEMBER {k} 5 WITHSCORES", "ZSCAN {k} 0", "ZADD {k} {n9} {m}; ZADD {k} {n} {m}",
         "ZINCRBY {k} 5 {m}; ZINCRBY {k} -5 {m}", "ZREM {k} {m}; ZADD {k} {n} {m}",
         "ZREMRANGEBYSCORE {k} {n} {n}; ZADD {k} {n} {m}",
         "ZREMRANGEBYRANK {k} {n} {n}; ZADD {k} {n} {m}"),
    *_of("sorted set", BULK,
         "ZRANGE {k} 0 -1", "ZUNION 2 {k} {o}", "ZINTER 2 {k} {o}", "ZDIFF 2 {k} {o}",
         "ZINTERCARD 2 {k} {o}", "ZUNIONSTORE result 2 {k} {o}", "ZINTERSTORE result 2 {k} {o}",
         "ZDIFFSTORE result 2 {k} {o}",
         "RESTORE copy:{u} 0 {dump} => ZREMRANGEBYRANK copy:{u} 1 -2"),
    *_of("sorted set", FEW,
         "ZPOPMIN {k}; ZADD {k} {n} new:{u}", "ZPOPMAX {k}; ZADD {k} {n} new:{u}",
         "BZPOPMIN {k} 1; ZADD {k} {n} new:{u}", "BZPOPMAX {k} 1; ZADD {k} {n} new:{u}",
         "ZMPOP 1 {k} MIN; ZADD {k} {n} new:{u}", "BZMPOP 1 1 {k} MIN; ZADD {k} {n} new:{u}"),
    *_of("index", FEW,
         "ZLEXCOUNT {k} [{m} +", "ZRANGEBYLEX {k} [{m} + LIMIT 0 10",
         "ZREVRANGEBYLEX {k} [{m9} [{m}", "ZREMRANGEBYLEX {k} [{m} [{m}; ZADD {k} 0 {m}"),
    *_of("places", FEW,
         "GEOADD {k} {place} {m}", "GEOPOS {k} {m}", "GEOHASH {k} {m}",
         "GEODIST {k} {m} member:000000", f"GEOSEARCH {{k}} FROMMEMBER {{m}} {_NEAR} ASC",
         f"GEOSEARCHSTORE result {{k}} FROMMEMBER {{m}} {_NEAR}", "GEORADIUS {k} {place} 2 km",
         "GEORADIUS_RO {k} {place} 2 km", "GEORADIUSBYMEMBER {k} {m} 2 km",
         "GEORADIUSBYMEMBER_RO {k} {m} 2 km"),
    *_of("stream", FEW,
         "XLEN {k}", "XRANGE {k} {id} + COUNT 10", "XREVRANGE {k} {id} - COUNT 10",
         "XREAD COUNT 10 STREAMS {k} {id}", "XINFO STREAM {k}", "XINFO GROUPS {k}",
         "XINFO CONSUMERS {k} group", "XPENDING {k} group", "XPENDING {k} group {id} + 10",
         "XREADGROUP GROUP group reader COUNT 1 STREAMS {k} {id}",
         "XCLAIM {k} group reader 0 {id}", "XAUTOCLAIM {k} group reader 0 {id} COUNT 1",
         "XAUTOCLAIM {k} group reader 90000000 0",
         "XACK {k} group {id}; XCLAIM {k} group reader 0 {id} FORCE JUSTID",
         "XGROUP CREATE {k} other $; XGROUP DESTROY {k} other",
         "XGROUP DESTROY {k} other; XGROUP CREATE {k} other 0", "XGROUP SETID {k} group $",
         "XGROUP CREATECONSUMER {k} group reader",
         "XGROUP DELCONSUMER {k} group other; XCLAIM {k} group other 0 {id} FORCE JUSTID",
         f"{_CLAIM_NONE} => XNACK {{k}} group FAIL IDS 1 {{id}}; {_CLAIM_NONE}",
         f"{_CLAIM_NONE} => XREADGROUP GROUP group reader COUNT 1 CLAIM 0 STREAMS {{k}} >",
         "XCFGSET {k} IDMP-MAXSIZE 50", "XIDMPRECORD {k} producer {n} {id}",
         "XSETID {k} {size}-1"),
    *_of("stream", SEARCH, "XPENDING {k} group IDLE 90000000 - + 1"),
    *_of("moving stream", FEW,
         f"XACKDEL {{k}} group IDS 1 {{old}}; {_ADD}; "
         "XREADGROUP GROUP group reader STREAMS {k} >",
         f"XDEL {{k}} {{old}}; {_ADD}", f"XDELEX {{k}} IDS 1 {{old}}; {_ADD}"),
    *_of("capped stream", FEW,
         "XADD {k} MAXLEN {size} * type view page {n}",
         "XADD {k} IDMP producer {u} MAXLEN {size} ACKED * type view page {n}",
         "XTRIM {k} MAXLEN {size}; XADD {k} * type view page {n}"),
    *_of("document", SEARCH,
         "JSON.GET {k} $['{m}']", "JSON.MGET {k} {o} $['{m}']", "JSON.TYPE {k} $['{m}']",
         "JSON.SET {k} $['{m}'] {u}", "JSON.MSET {k} $['{m}'] {u} {o} $['{m}'] {u}",
         'JSON.MERGE {k} $ {{"{m}":{u}}}', "JSON.NUMINCRBY {k} $['{m}'] 1",
         "JSON.NUMMULTBY {k} $['{m}'] -1", "JSON.CLEAR {k} $['{m}']; JSON.SET {k} $['{m}'] 1",
         "JSON.DEL {k} $['{m}']; JSON.SET {k} $['{m}'] 1",
         "JSON.FORGET {k} $['{m}']; JSON.SET {k} $['{m}'] 1", "JSON.TOGGLE {k} $.on",
         "JSON.STRLEN {k} $.text", 'JSON.STRAPPEND {k} $.text "b"; JSON.SET {k} $.text "a"',
         "JSON.ARRLEN {k} $.list", "JSON.ARRINDEX {k} $.list 3",
         "JSON.ARRAPPEND {k} $.list 4; JSON.ARRPOP {k} $.list",
         "JSON.ARRPOP {k} $.list; JSON.ARRAPPEND {k} $.list 3",
         "JSON.ARRINSERT {k} $.list 0 0; JSON.ARRPOP {k} $.list 0",
         "JSON.ARRTRIM {k} $.list 0 1; JSON.ARRAPPEND {k} $.list 3", "JSON.OBJLEN {k}",
         "JSON.DEBUG MEMORY {k}"),
    *_of("document", BULK,
         "JSON.GET {k}", "JSON.GET {k} $..list", "JSON.OBJKEYS {k}", "JSON.RESP {k}", "DUMP {k}",
         "RESTORE copy 0 {dump} REPLACE"),
    *_of("filter", FEW,
         "BF.ADD {k} {m}", "BF.MADD {k} {m} {m9}", "BF.INSERT {k} NOCREATE ITEMS {m}",
         "BF.EXISTS {k} {m}", "BF.MEXISTS {k} {m} {u}", "BF.CARD {k}", "BF.INFO {k}",
         "BF.RESERVE copy 0.01 1000; DEL copy", "BF.LOADCHUNK {k} 2 x"),
    *_of("filter", BULK, "BF.SCANDUMP {k} 1", "DUMP {k}", "RESTORE copy 0 {dump} REPLACE"),
    *_of("search index", FEW,
         "FT.SEARCH index @owner:{{{n}}}", "FT.INFO index", "FT._LIST", "FT.TAGVALS index color",
         "FT.ALIASADD alias index; FT.ALIASDEL alias", "FT.ALIASUPDATE alias index",
         "FT.ALIASDEL alias; FT.ALIASADD alias index",
         "FT.CREATE other PREFIX 1 x SCHEMA t TAG; FT.DROPINDEX other",
         "FT.CREATE other{u} PREFIX 1 x SCHEMA t TAG => FT.DROPINDEX other{u}",
         "FT.CREATE other{u} PREFIX 1 x SCHEMA t TAG => FT.ALTER other{u} SCHEMA ADD n NUMERIC; "
         "FT.DROPINDEX other{u}"),
    *_of("search index", BULK, "FT.AGGREGATE index * GROUPBY 1 @color REDUCE AVG 1 @price"),
    *_of("keys", FEW, "DBSIZE", "RANDOMKEY", "SCAN 0", "SWAPDB 0 1; SWAPDB 0 1"),
    *_of("keys", BULK, "KEYS *9"),
    *_of("server", FEW,
         "SET moved:{u} 1 => MOVE moved:{u} 1", "FLUSHDB; SET key 1",
         "FLUSHALL; SET key 1", "EVAL return~1 0", "EVAL_RO return~1 0", f"EVALSHA {_SHA} 0",
         f"EVALSHA_RO {_SHA} 0", "FCALL one 0", "FCALL_RO one 0", f"SCRIPT EXISTS {_SHA}",
         "SCRIPT LOAD return~1", "FUNCTION LIST", "FUNCTION STATS", "FUNCTION DUMP"),
    *_of("server", FEW,
         _LOAD, f"FUNCTION DELETE one; {_LOAD}", f"FUNCTION FLUSH; {_LOAD}",
         "FUNCTION RESTORE {dump} REPLACE", "SCRIPT FLUSH; SCRIPT LOAD return~1"),
]
"""Those of a kind run in this order, on the same values."""
# fmt: on
