"""The rows of the table, in the notation of `bench.sizes.data`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from bench.sizes.loads import PASSWORD, Greetings, Hears, Load, Requests, Tool
from bench.sizes.stages import Stage

BYTES, ARGUMENTS, ITEMS, CROWDS = (
    [10**power for power in powers] for powers in (range(2, 8), range(5), range(1, 6), range(4))
)
OPERATIONS_MAX = 128


@dataclass(frozen=True)
class Row:
    """One operation at several sizes."""

    name: str
    load: Load
    sizes: Sequence[int] = ()
    family: str = ""
    stage: Stage = Stage.PLAIN
    is_flat: bool = False
    """Whether the size should not matter."""
    spans: bool = False
    """Whether it also runs in three groups."""
    size_max: int = 1 << 30
    ratio_max: int = 0
    """Replaces the usual bound, where Redis only copies or follows pointers."""

    @property
    def title(self) -> str:
        return f"{self.family}: {self.name}" + " =" * self.is_flat

    def operations(self, size: int) -> int:
        """Return how many operations of one of its sizes make a round."""
        if self.is_flat or isinstance(self.load, Tool):
            return 64 if self.is_flat else 1
        smallest, largest = self.sizes[0], self.sizes[-1]
        total = (
            min(largest, 4_000_000) if smallest >= 100 else 16_000 if largest > 1000 else largest
        )
        return min(OPERATIONS_MAX, max(1, total // size))


def _row(name: str, *texts: str, **options: Any) -> Row:  # noqa: ANN401 - fields of either class
    """Return a row of Requests. The texts are its first fields."""
    own = {key: options.pop(key) for key in [*options] if key in Row.__annotations__}
    return Row(name, Requests(*texts, **options), **own)  # type: ignore[arg-type]  # mypy cannot tell how many texts there are


def _script(name: str, source: str, call: str, *texts: str, **options: Any) -> Row:  # noqa: ANN401 - see `_row`
    return _row(name, f"EVALSHA {{sha}} {call}", *texts, script=source, **options)


def _family(name: str, sizes: Sequence[int], *rows: Row, **shared: Any) -> list[Row]:  # noqa: ANN401 - see `_row`
    return [replace(row, family=name, sizes=row.sizes or sizes, **shared) for row in rows]


def _search(name: str, query: str, **options: Any) -> Row:  # noqa: ANN401 - see `_row`
    return _row(name, _SEARCH.replace("QUERY", query), "products items {n}", **options)


def _json(name: str, text: str, ratio_max: int = 15, is_flat: bool = False) -> Row:
    return _row(name, text, "JSON.SET k $ <document>", ratio_max=ratio_max, is_flat=is_flat)


def _evicting(policy: str) -> Row:
    """Return a row whose keys have 2 KB: rafter evicts in batches, and no round may miss them."""
    full = f"CONFIG SET maxmemory-policy {policy} maxmemory 4mb; each old 2100 SETRANGE 2000 x"
    text = "each key{unique} {n} SETRANGE 2000 x"
    return _row(f"new keys with {policy}", text, full, clients=1)


def _calls(name: str, text: str, fill: str = "", **options: Any) -> Row:  # noqa: ANN401 - see `_row`
    return _row(name, text, fill, clients=1, **options)


_STRING, _JOB = "SET k <blob>", "HSET k data <blob> attempts 0 state new"
_LIST, _HASH, _SET, _ZSET, _STREAM, _PLACES = (
    f"{kind} k {{n}}" for kind in ("list", "hash", "set", "zset", "stream", "places")
)
_KEYS, _SKETCHES = "keys key {n}", "sketch k {n}; sketch other {n}"
_PENDING = f"{_STREAM}; XREADGROUP GROUP g c STREAMS k >"
_SETS, _ZSETS = (
    f"{_SET}; set other {{n*3//2}} {{n*1//2}}",
    f"{_ZSET}; zset other {{n*3//2}} {{n*1//2}}",
)
_DOCUMENT, _PROSE = "SET k <document>", "SET k <prose>"
_REMOVED, _COPIED = "DEL k{i}", "COPY k k{i} REPLACE"
_NEAR = "GEOSEARCH k FROMLONLAT 13.5 52.5"
_VALUE = "redis.call('GET', KEYS[1])"
_SEARCH = "FT.SEARCH items QUERY RETURN 2 brand price DIALECT 2"
_TRACKING = "HELLO 3; CLIENT TRACKING ON"
_DELIVERED = "XREAD COUNT 1 BLOCK 0 STREAMS feed 0; DEL feed"
_NO_FEED = "RAFTER.FEED DROP feed"
_FEW = ITEMS[:-1]

# fmt: off
_VALUES = _family(
    "values", BYTES,
    _row("SET", "SET k{i} <blob>"),
    _row("GET", "GET k", _STRING),
    _row("APPEND", "APPEND k{i} <blob>", before="SET k{i} head"),
    _row("APPEND 20 bytes", "APPEND k <blob,20>", _STRING, is_flat=True),
    _row("APPEND 20 bytes, GETRANGE", "APPEND k <blob,20>; GETRANGE k -20 -1", _STRING,
         is_flat=True),
    _row("GETRANGE half", "GETRANGE k {n*1//4} {n*3//4}", _STRING),
    _script("SETBIT in a script", "return redis.call('SETBIT', KEYS[1], ARGV[1], 1)", "1 k {i}",
            _STRING, is_flat=True),
    _row("SET in MULTI", "MULTI; SET k{i} <blob>; EXPIRE k{i} 900; EXEC"),
    _script("SET in a script", "return redis.call('SET', KEYS[1], ARGV[1])", "1 k{i} <blob>"),
    _script("GET in a script", f"return {_VALUE}", "1 k", _STRING),
    _row("GETEX", "GETEX k EX 900", _STRING),
    _row("PUBLISH", "PUBLISH news <blob>", crowd="SUBSCRIBE news", crowd_size=1,
         hears=Hears.MESSAGE),
    _row("XADD", "XADD k MAXLEN 5 * data <blob>"),
    _row("XREADGROUP", "XREADGROUP GROUP g c COUNT 1 STREAMS k >", "XGROUP CREATE k g 0 MKSTREAM",
         "XADD k * data <blob>"),
    _row("RPUSH, LPOP", "RPUSH k <blob>; LPOP k", "RPUSH k <blob> <blob>"),
    _row("LMOVE, LREM", "LMOVE k busy LEFT LEFT; LREM busy 1 <blob>", before="RPUSH k <blob>"),
    _row("ZADD, ZREM", "ZADD k {i} <numbered,{i}>; ZREM k <numbered,{i}>", "ZADD k 5 <blob>"),
    _row("HSET", "HSET k{i} data <blob> attempts 0"),
    _row("HGETALL", "HGETALL k", _JOB),
    _row("HINCRBY beside it", "HINCRBY k attempts 1", _JOB, is_flat=True),
    _script("HINCRBY beside it, in a script",
            "return redis.call('HINCRBY', KEYS[1], 'attempts', 1)", "1 k", _JOB, is_flat=True),
)
_ARGUMENTS = _family(
    "arguments", ARGUMENTS,
    _row("MSET", "MSET <pairs,key{i}>", spans=True),
    _row("MGET", "MGET <names,key>", _KEYS, spans=True),
    _row("DEL", "DEL <names,key{i}>", before="keys key{i} {n}", spans=True),
    _row("HSET", "HSET k{i} <pairs>", before=_REMOVED),
    _row("HMGET", "HMGET k <names>", _HASH),
    _row("HDEL", "HDEL k{i} <names>", "hash k {n*2}", _COPIED),
    _row("SADD", "SADD k{i} <names>", before=_REMOVED),
    _row("SREM", "SREM k{i} <names>", "set k {n*2}", _COPIED),
    _row("ZADD", "ZADD k{i} <scored>", before=_REMOVED),
    _row("ZREM", "ZREM k{i} <names>", "zset k {n*2}", _COPIED),
    _row("RPUSH", "RPUSH k{i} <names>", before=_REMOVED),
    _row("XACK", "XACK k{i} g <ids>", _PENDING, _COPIED),
    _row("XDEL", "XDEL k{i} <ids>", "stream k {n*2}", _COPIED),
    _row("PFADD", "PFADD k{i} <names>", before=_REMOVED),
    _row("GEOADD", "GEOADD k{i} <places>", before=_REMOVED),
    _row("BITFIELD", "BITFIELD k <bits>"),
    _row("MULTI of SETs", "MULTI; each key {n} SET value EX 900; EXEC", spans=True),
    _row("WATCH, MULTI", "WATCH <names,key>; MULTI; INCR k; EXEC", _KEYS, spans=True,
         size_max=16_000),
    _row("XREAD of streams", "XREAD STREAMS <names,key> <repeated,1-1>",
         "each key {n} XADD 1-1 a 1", sizes=ARGUMENTS[:-1], spans=True),
)
_REPLIES = _family(
    "replies", ITEMS,
    _row("LRANGE", "LRANGE k 0 -1", _LIST),
    _row("HGETALL", "HGETALL k", _HASH),
    _row("SMEMBERS", "SMEMBERS k", _SET),
    _row("ZRANGE WITHSCORES", "ZRANGE k 0 -1 WITHSCORES", _ZSET),
    _row("XRANGE", "XRANGE k - +", _STREAM),
    _row("XREADGROUP", "XREADGROUP GROUP g c COUNT {n} STREAMS k{i} >", _STREAM, _COPIED),
    _row("XPENDING", "XPENDING k g - + {n}", _PENDING),
    _row("XAUTOCLAIM", "XAUTOCLAIM k g c{i} 0 0 COUNT {n}", _PENDING, sizes=_FEW),
    _row("SCAN MATCH", "SCAN 0 MATCH key:*1 COUNT {n}", "keys key {n*3//2}", sizes=_FEW),
    _row("ZSCAN", "ZSCAN k 0 COUNT {n}", _ZSET, sizes=_FEW),
    _row("KEYS", "KEYS key:*", _KEYS, spans=True),
    _row("SORT", "SORT k", "numbers k {n}"),
    _row("SORT BY GET", "SORT k BY of:* GET of:* ALPHA", f"{_LIST}; keys of:member {{n}}",
         sizes=_FEW, spans=True),
    _row("GEOSEARCH", f"{_NEAR} BYRADIUS 90 km ASC WITHDIST", _PLACES),
    _row("GEOSEARCH COUNT 10", f"{_NEAR} BYRADIUS 90 km ASC COUNT 10", _PLACES, sizes=_FEW),
    _row("SINTER", "SINTER k other", _SETS, spans=True),
    _row("SUNIONSTORE", "SUNIONSTORE k{i} k other", _SETS, spans=True),
    _row("ZUNIONSTORE", "ZUNIONSTORE k{i} 2 k other", _ZSETS),
    _row("ZINTER WITHSCORES", "ZINTER 2 k other WITHSCORES", _ZSETS, sizes=_FEW),
    _row("ZPOPMIN", "ZPOPMIN k{i} {n}", "zset k {n*2}", _COPIED, sizes=_FEW),
    _row("SPOP", "SPOP k{i} {n}", "set k {n*2}", _COPIED, sizes=_FEW),
    _row("LPOP", "LPOP k{i} {n}", "list k {n*2}", _COPIED, sizes=_FEW),
    _row("BITCOUNT", "BITCOUNT k", _STRING, sizes=BYTES[1:]),
    _row("BITOP", "BITOP AND k{i} k other", f"{_STRING}; SET other <reversed>", sizes=BYTES[1:]),
)
_LARGE_KEYS = _family(
    "large keys", ITEMS[::2],
    _row("ZINCRBY, ZREVRANK", "ZINCRBY k 777.5 {member}; ZREVRANK k {member}", _ZSET),
    _row("ZRANGEBYSCORE LIMIT, ZCOUNT",
         "ZRANGEBYSCORE k {score} +inf LIMIT 0 10; ZCOUNT k 0 {score}", _ZSET),
    _script("ZADD, ZPOPMIN in a script",
            "return redis.call('ZADD', KEYS[1], ARGV[1], redis.call('ZPOPMIN', KEYS[1])[1])",
            "1 k 1800000{i:03}", _ZSET),
    _row("ZINTER with a small one", "ZINTER 2 k few", f"{_ZSET}; zset few 10"),
    _row("SDIFF from a small one", "SDIFF few k", f"{_SET}; set few 10"),
    _row("SRANDMEMBER 5", "SRANDMEMBER k 5", _SET),
    _row("HEXPIRE, HTTL", "HEXPIRE k 9{i:02} FIELDS 1 {member}; HTTL k FIELDS 1 {member}", _HASH),
    _row("LINDEX, LSET", "LINDEX k {any}; LSET k {any} value~{i}", _LIST),
    _row("LPUSH, LTRIM", "LPUSH k value~{i}; LTRIM k 0 {last}", _LIST),
    _row("XRANGE COUNT 10", "XRANGE k {any} + COUNT 10", _STREAM),
    _row("XPENDING, XINFO GROUPS", "XPENDING k g; XINFO GROUPS k", _PENDING),
    _row("MEMORY USAGE", "MEMORY USAGE k", _HASH),
    _row("RANDOMKEY", "RANDOMKEY", _KEYS),
    _row("PFCOUNT", "PFCOUNT k", _SKETCHES),
    is_flat=True,
) + _family(
    "large keys", _FEW,
    _row("PFCOUNT of two", "PFCOUNT k other", _SKETCHES),
    _row("LPOS", "LPOS k {last_member}", _LIST),
    _row("LINSERT, LREM", "LINSERT k BEFORE {middle_member} new; LREM k 0 new", _LIST),
    _row("SINTERCARD", "SINTERCARD 2 k other", _SETS),
    _row("ZREMRANGEBYRANK", "ZREMRANGEBYRANK k{i} 0 {last}", "zset k {n*2}", _COPIED),
    _row("ZRANGESTORE", "ZRANGESTORE k{i} k 0 {last}", "zset k {n*2}"),
    _row("XTRIM", "XTRIM k{i} MAXLEN {n}", "stream k {n*2}", _COPIED),
    _row("COPY", _COPIED, _HASH),
    _row("DUMP of a sorted set", "DUMP k", _ZSET),
    _row("DUMP of a stream", "DUMP k", _STREAM, ratio_max=50),
    _row("LCS", "LCS k other", f"{_PROSE}; SET other <sentence>"),
)
_COMPUTATIONS = _family(
    "computations", ITEMS[1:-1],
    _row("GEOSEARCH of a box", f"{_NEAR} BYBOX 30 30 km WITHCOORD", _PLACES),
    _row("GEOSEARCH nearby", f"{_NEAR} BYRADIUS 3 km ASC", _PLACES),
    _row("SORT ALPHA", "SORT k ALPHA", _LIST),
    _row("SORT LIMIT", "SORT k LIMIT 0 10", "numbers k {n}"),
    _row("SORT STORE", "SORT k STORE k{i}", "numbers k {n}"),
    _row("PFCOUNT after PFADD", "PFCOUNT k{i}", "sketch k {n}", f"{_COPIED}; PFADD k{{i}} {{i}}"),
    _row("BITCOUNT after SETBIT", "BITCOUNT k", f"{_STRING}; SETBIT k 0 0; SETBIT k 0 1",
         sizes=BYTES[2:-1]),
)
_SCRIPTS = _family(
    "scripts", _FEW,
    _script("GET of each key",
            "local r = {} for i, k in ipairs(KEYS) do r[i] = redis.call('GET', k) end return r",
            "{n} <names,key>", _KEYS, spans=True),
    _script("INCR of each key", "for _, k in ipairs(KEYS) do redis.call('INCR', k) end",
            "{n} <names,key>", spans=True),
    _script("RPUSH of unpack",
            "for i = 1, #ARGV, 5000 do "
            "redis.call('RPUSH', KEYS[1], unpack(ARGV, i, math.min(i + 4999, #ARGV))) end",
            "1 k{i} <names>", before=_REMOVED),
    _script("HGETALL", "return redis.call('HGETALL', KEYS[1])", "1 k", _HASH),
    _script("XRANGE", "return redis.call('XRANGE', KEYS[1], '-', '+')", "1 k", _STREAM),
    _script("table.sort",
            "local t = {} for i = 1, ARGV[1] do t[i] = i * 7919 % 10007 end "
            "table.sort(t) return t[1]", "0 {n}"),
    _script("format and concat",
            "local t = {} for i = 1, ARGV[1] do t[i] = string.format('%s:%d', tostring(i), i) end "
            "return #table.concat(t, ',')", "0 {n}"),
    _script("pairs",
            "local t, s = {}, 0 for i = 1, ARGV[1] do t['f' .. i] = i end "
            "for _, v in pairs(t) do s = s + v end return s", "0 {n}"),
) + _family(
    "scripts", BYTES[:-1],
    _script("cjson.decode", f"return #cjson.decode({_VALUE}).records", "1 k", _DOCUMENT),
    _script("cjson.decode, encode", f"return #cjson.encode(cjson.decode({_VALUE}))", "1 k",
            _DOCUMENT),
    _script("cjson of one string", f"return #cjson.decode(cjson.encode({{data = {_VALUE}}})).data",
            "1 k", _DOCUMENT),
    _script("cmsgpack.unpack, pack", f"return #cmsgpack.pack(cmsgpack.unpack({_VALUE}))", "1 k",
            "EVAL redis.call('SET',KEYS[1],cmsgpack.pack(cjson.decode(ARGV[1]))) 1 k <document>"),
    _script("gmatch",
            f"local n = 0 for a, b in string.gmatch({_VALUE}, '(%w+)=(%d+)') do n = n + 1 end "
            "return n", "1 k", _PROSE),
    _script("gsub", f"return #string.gsub({_VALUE}, '%s+', '_')", "1 k", _PROSE),
    _script("find in a loop",
            f"local s, at, n = {_VALUE}, 0, 0 "
            "while at do at = string.find(s, ' ', at + 1, true) n = n + 1 end return n",
            "1 k", _PROSE),
    _script("match", f"return string.match({_VALUE}, '\"absent\":\"(.-)\"')", "1 k", _DOCUMENT),
    _script("sha1hex", f"return redis.sha1hex({_VALUE})", "1 k", _STRING),
)
_MODULES = _family(
    "json", BYTES[:-1],
    _row("SET", "JSON.SET k{i} $ <document>", ratio_max=15),
    _json("GET", "JSON.GET k"),
    _json("GET with a filter", "JSON.GET k $.records[?(@.id==0)].name", ratio_max=25),
    _json("GET of a field", "JSON.GET k {record}.name", is_flat=True),
    _json("SET of a field", 'JSON.SET k {record}.name "name~{i}"', is_flat=True),
    _json("NUMINCRBY", "JSON.NUMINCRBY k $.visits 1", is_flat=True),
    _json("ARRAPPEND, ARRPOP", 'JSON.ARRAPPEND k $.records {{"id":-1}}; JSON.ARRPOP k $.records',
          is_flat=True),
    stage=Stage.JSON,
) + _family(
    "search", ITEMS[1:-1],
    _search("a rare word", "only{any}x", is_flat=True),
    _search("two frequent words", "word1~word2"),
    _search("a phrase", '"word1~word2"'),
    _search("a prefix", "word12*"),
    _search("tag, range, SORTBY", "@brand:{{brand3}}~@price:[100~800] SORTBY price"),
    _search("KNN 10", "*=>[KNN~10~@vector~$near] PARAMS 2 near <vector>"),
    _row("GROUPBY", "FT.AGGREGATE items * GROUPBY 1 @brand REDUCE AVG 1 @price",
         "products items {n}"),
    _row("HSET of a text, a search",
         "HSET item:{i} text <prose>; " + _SEARCH.replace("QUERY", "absent"),
         "products items 100", "DEL item:{i}", sizes=BYTES[:-2]),
    stage=Stage.SEARCH,
) + _family(
    "bloom", ARGUMENTS[::2],
    _row("MADD", "BF.MADD k{i} <names>", before="DEL k{i}; BF.RESERVE k{i} 0.001 20000"),
    _row("MEXISTS", "BF.MEXISTS k <names>", "BF.RESERVE k 0.001 20000; filter k {n}"),
    stage=Stage.BLOOM,
)
_CROWDS = _family(
    "crowds", CROWDS,
    _row("PUBLISH 100 B", "PUBLISH news <blob,100>", crowd="SUBSCRIBE news", hears=Hears.MESSAGE),
    _row("PUBLISH 10 KB", "PUBLISH news <blob,10000>", crowd="SUBSCRIBE news", hears=Hears.MESSAGE),
    _row("PUBLISH to a pattern", "PUBLISH news:1 <blob,100>", crowd="PSUBSCRIBE news:*",
         hears=Hears.MESSAGE),
    _row("PUBLISH past patterns", "PUBLISH news:1 <blob,100>", crowd="PSUBSCRIBE *:room{i}:*"),
    _row("XADD to blocked XREADs", "XADD k * data <blob,100>", clients=1,
         crowd="XREAD BLOCK 0 STREAMS k $", hears=Hears.REPLY),
    _row("RPUSH to blocked BLPOPs", "RPUSH k <names>", clients=1, crowd="BLPOP k 0",
         hears=Hears.REPLY),
    _script("XADDs to blocked XREADGROUPs",
            "for i = 1, ARGV[1] do redis.call('XADD', KEYS[1], '*', 'job', i) end", "1 k {n}",
            "XGROUP CREATE k g 0 MKSTREAM", clients=1, hears=Hears.REPLY,
            crowd="XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS k >"),
    _row("SET of a watched key", "SET k {i}", crowd="WATCH k k{i}", is_flat=True),
    _row("INFO", "INFO", crowd="PING", is_flat=True),
    _row("CLIENT LIST", "CLIENT LIST", crowd="PING"),
) + _family(
    "tracking", CROWDS,
    _row("SET of a key that clients read again", "SET k {i}", clients=1,
         crowd=f"{_TRACKING}; GET k", hears=Hears.INVALIDATION),
    _row("SET to BCAST clients", "SET k {i}", clients=1, crowd=f"{_TRACKING} BCAST",
         hears=Hears.MESSAGE),
    _row("SET past prefixes", "SET k {i}", crowd=f"{_TRACKING} BCAST PREFIX room{{i}}:"),
    _row("MSET of keys that a client reads again", "MSET <pairs,key>", clients=1, sizes=ARGUMENTS,
         crowd=f"{_TRACKING}; MGET <names,key>", crowd_size=1, hears=Hears.INVALIDATION),
)
_LOGIN = Greetings(f"AUTH app {PASSWORD}; PING")
_CONNECTIONS = _family(
    "connections", CROWDS,
    Row("PING", Greetings("PING")),
    Row("AUTH", _LOGIN),
    Row("HELLO, INFO", Greetings("HELLO 3; CLIENT SETINFO LIB-NAME ioredis; INFO")),
    Row("TLS", Greetings("PING"), CROWDS[:-1], stage=Stage.TLS),
    Row("TLS, AUTH", _LOGIN, CROWDS[:-1], stage=Stage.TLS),
) + _family("tls", BYTES, *_VALUES[:2], stage=Stage.TLS)
_THROUGH_GATEWAY = (
    "values: SET", "values: GET", "values: SET in a script", "arguments: MSET", "arguments: MGET",
    "replies: HGETALL", "crowds: PUBLISH 100 B", "tracking: SET to BCAST clients",
)
_GATEWAY = _family(
    "gateway", (),
    *[row for row in _VALUES + _ARGUMENTS + _REPLIES + _CROWDS if row.title in _THROUGH_GATEWAY],
    stage=Stage.GATEWAY, spans=False, ratio_max=20,  # a gateway and a node each handle a request
)
_FEEDS = _family(
    "feeds", ARGUMENTS,
    _row("SET with VALUES", f"SET k <blob>; {_DELIVERED}", "RAFTER.FEED CREATE feed MATCH k VALUES",
         after=_NO_FEED, clients=1, sizes=BYTES[:-1]),
    _row("MSET", f"MSET <pairs,key>; {_DELIVERED}", "RAFTER.FEED CREATE feed MATCH key:*",
         after=_NO_FEED, clients=1, spans=True),
    _row("MSET past a feed", "MSET <pairs,key>", "RAFTER.FEED CREATE feed MATCH other:*",
         after=_NO_FEED),
    stage=Stage.FEEDS,
)
_EVICTION = _family(
    "eviction", (100, 1000),
    _evicting("allkeys-lru"),
    _evicting("allkeys-lfu"),
    stage=Stage.EVICTION,
)
_TOOLS = _family(
    "cli", (10_000, 100_000, 1_000_000),
    Row("backup", Tool("backup keys.backup")),
    Row("export", Tool("export keys.rdb")),
    Row("restore", Tool("restore keys.backup", source="backup keys.backup")),
    Row("import", Tool("import keys.rdb", source="export keys.rdb")),
    stage=Stage.TOOLS,
)
_CALLS = (
    _calls("callers of 20 propose", "PROPOSE {n} 20 16"),
    _calls("callers of 20 read", "READ {n} 20 0"),
    _calls("callers of 20 Dict.set", "DICT.SET {n} 20 16"),
    _calls("callers of 20 Dict.get", "DICT.GET {n} 20 0", "DICT.SET {n} 1 16"),
    _calls("propose of bytes", "PROPOSE 1 1 {n}", sizes=BYTES[:-2]),
    _calls("Dict.set of bytes", "DICT.SET 1 1 {n}", sizes=BYTES[:-2]),
    _calls("100 new keys in a Dict", "DICT.FILL 100", "DICT.FILL {n}",
           sizes=(3000, 30_000, 300_000), is_flat=True),
    _calls("Dict.transact over two keys", "DICT.TRANSFER 1 1 0", "DICT.FILL {n}", sizes=ITEMS[::2],
           is_flat=True),
    _calls("callers of 2 turns at one lock", "LOCK {n} 2 0", sizes=CROWDS[:-1]),
    _calls("callers of 2 Queue.get, put, ack", "QUEUE {n} 2 16", sizes=CROWDS[:-1]),
    _calls("Dict.items", "DICT.ITEMS", "DICT.FILL {n}", sizes=ITEMS),
)
ROWS = [
    *_VALUES, *_ARGUMENTS, *_REPLIES, *_LARGE_KEYS, *_COMPUTATIONS, *_SCRIPTS, *_MODULES, *_CROWDS,
    *_CONNECTIONS, *_GATEWAY, *_FEEDS, *_EVICTION, *_TOOLS,
    *_family("library", CROWDS, *_CALLS, stage=Stage.LIBRARY),
    *_family("library socket", CROWDS[:-1], *_CALLS, stage=Stage.LIBRARY_SOCKET),
]
# fmt: on
