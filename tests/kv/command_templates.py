"""A generator of valid arguments for every data command, by the type of value that it works on.

In a template, `k` and `j` stand for keys, `m` for a member, `n` for a count and `d` for a database.
`members` and `pairs` are runs of members, `ms` is a short time to live, and `at` a near deadline.
"""

import hashlib
import random
from collections.abc import Sequence

from rafter_kv.data.state.feed_definition import FeedDefinition
from rafter_kv.slot_table import initial_table
from tests.kv.data.rdb.kit import sealed
from tests.kv.random_commands import name_of

Command = list[bytes]

_SORT = "SORT k LIMIT 0 n DESC; SORT k BY nosort STORE j; SORT_RO k ALPHA;"
TEMPLATES = {
    "string": """GET k; SET k m; SET k m PX ms GET; SETNX k m; SETEX k 1 m; PSETEX k ms m; STRLEN k;
        GETSET k m; GETDEL k; GETEX k PX ms; MGET k j; MSET k m j m; MSETNX k m j m; APPEND k m;
        SUBSTR k 0 n; GETRANGE k n -1; SETRANGE k n m; INCR k; DECR k; INCRBY k n; DECRBY k n;
        INCRBYFLOAT k 1.5; DELIFEQ k m; DELEX k IFNE m; DIGEST k; LCS k j IDX; SETBIT k n 1;
        GETBIT k n; BITCOUNT k; BITPOS k 1; BITOP XOR j k j; BITFIELD k INCRBY u8 n 1;
        BITFIELD_RO k GET u8 n; MSETEX 2 k m j m PX ms; MSETEX 1 k m XX KEEPTTL""",
    "hyperloglog": "PFADD k members; PFADD k at; PFCOUNT k; PFCOUNT k j; PFMERGE j k; GET k",
    "list": _SORT
    + """RPUSH k members; LPUSH k m; RPUSHX k m; LPUSHX k m; RPOP k; LPOP k n; LLEN k; LINDEX k n;
        LMPOP 2 k j RIGHT COUNT n; LMOVE k j LEFT RIGHT; RPOPLPUSH k j; LSET k 1 m; LRANGE k 0 -1;
        LTRIM k n -2; LREM k 0 m; LINSERT k BEFORE m m; LPOS k m COUNT 0; BRPOP k 1; BLPOP k j 1;
        BLMPOP 1 1 k LEFT; BLMOVE k j RIGHT LEFT 1; BRPOPLPUSH k j 1""",
    "set": _SORT
    + """SADD k members; SADD k at; SADD k word; SREM k members; SISMEMBER k m; SMISMEMBER k m m;
        SCARD k; SMEMBERS k; SPOP k; SPOP k n; SRANDMEMBER k; SRANDMEMBER k n; SRANDMEMBER k -3;
        SSCAN k 0 COUNT n; SMOVE k j m; SDIFF k j; SUNION k j; SINTER k j; SINTERCARD 2 k j;
        SDIFFSTORE j k j; SUNIONSTORE j k j; SINTERSTORE j k j""",
    "hash": """HSET k pairs; HSET k at m; HMSET k m word; HSETNX k m m; HGET k m; HMGET k m m;
        HGETALL k; HKEYS k; HVALS k; HEXISTS k m; HSTRLEN k m; HDEL k members; HINCRBY k m n;
        HINCRBYFLOAT k m 1.5; HRANDFIELD k; HRANDFIELD k n WITHVALUES; HSCAN k 0 COUNT n;
        HPEXPIREAT k at FIELDS 1 m; HPEXPIRE k ms FIELDS 2 m m; HEXPIREAT k at FIELDS 1 m;
        HEXPIRE k 1 FIELDS 1 m; HPERSIST k FIELDS 1 m; HGETEX k PX ms FIELDS 1 m; HTTL k FIELDS 1 m;
        HGETDEL k FIELDS 1 m; HSETEX k PX ms FIELDS 1 m m; HPTTL k FIELDS 1 m;
        HPEXPIRETIME k FIELDS 1 m; HEXPIRETIME k FIELDS 1 m; HLEN k""",
    "zset": _SORT
    + """ZADD k pairs; ZADD k n at; ZADD k -0 word; ZINCRBY k n m; ZREM k members; ZCARD k;
        ZSCORE k m; ZMSCORE k m m; ZRANK k m; ZREVRANK k m; ZPOPMIN k n; ZPOPMAX k; BZPOPMIN k 1;
        BZPOPMAX k j 1; ZMPOP 1 k MAX COUNT n; BZMPOP 1 1 k MIN; ZRANDMEMBER k; ZRANDMEMBER k n;
        ZSCAN k 0 COUNT n; ZUNION 2 k j; ZINTER 2 k j WITHSCORES; ZDIFF 2 k j; ZINTERCARD 2 k j;
        ZUNIONSTORE j 2 k j; ZINTERSTORE j 2 k j; ZDIFFSTORE j 2 k j; ZRANGE k 0 -1 WITHSCORES;
        ZREVRANGE k 0 n; ZRANGEBYSCORE k m +inf; ZREVRANGEBYSCORE k m 0; ZRANGEBYLEX k [2 +;
        ZREVRANGEBYLEX k [5 -; ZRANGESTORE j k 0 n; ZLEXCOUNT k [1 [3; ZCOUNT k 0 m;
        ZREMRANGEBYSCORE k m m; ZREMRANGEBYRANK k 1 n; ZREMRANGEBYLEX k [2 [3;
        RAFTER.ISCOMPACT k""",
    "geo": """GEOADD k d d m; GEOPOS k m; GEOHASH k m; GEODIST k m m; GEORADIUS_RO k 1 1 500 km;
        GEOSEARCH k FROMMEMBER m BYBOX 9 9 km ASC COUNT n; GEORADIUSBYMEMBER_RO k m 9 ft WITHDIST;
        GEOSEARCHSTORE j k FROMMEMBER m BYRADIUS 9 km STOREDIST; GEORADIUS k 1 1 500 km WITHDIST;
        GEORADIUSBYMEMBER k m 9 km COUNT n ANY STORE j""",
    "stream": """XADD k * f m; XADD k MAXLEN ~ n * f m; XTRIM k MINID m; XLEN k; XRANGE k - +;
        XREVRANGE k + - COUNT n; XDEL k members; XSETID k at; XREAD STREAMS k j 0 m;
        XREADGROUP GROUP g d COUNT n STREAMS k >; XREADGROUP GROUP g d STREAMS k 0; XPENDING k g;
        XPENDING k g - + n; XCLAIM k g d 0 members; XAUTOCLAIM k g d 0 0 COUNT n; XINFO GROUPS k;
        XGROUP CREATE k h 0; XGROUP SETID k g m; XGROUP DESTROY k h; XGROUP CREATECONSUMER k g d;
        XGROUP DELCONSUMER k g d; XINFO STREAM k FULL; XINFO CONSUMERS k g; XACK k g members;
        XDELEX k DELREF IDS 2 m m; XACKDEL k g ACKED IDS 2 m m; XNACK k g FAIL IDS 2 m m;
        XREADGROUP GROUP g d CLAIM 0 STREAMS k >; XTRIM k MAXLEN n DELREF; XIDMPRECORD k p m m;
        XADD k IDMP p m ACKED MAXLEN n * f m; XCFGSET k IDMP-MAXSIZE n""",
    "json": """JSON.SET k $.n m; JSON.SET k . [1] NX; JSON.MSET k $.n m j $ {"a":[]}; JSON.GET k;
        JSON.GET k $.a[?@>2] .n; JSON.MGET k j $.a[-1]; JSON.MERGE k $ {"o":{"x":null,"y":1.5}};
        JSON.DEL k $.a[::3]; JSON.FORGET k .o.y; JSON.CLEAR k $.o; JSON.TYPE k $.*; JSON.RESP k .o;
        JSON.TOGGLE k $..b; JSON.NUMINCRBY k $..* 0.1; JSON.NUMMULTBY k .n n; JSON.STRLEN k $.s;
        JSON.STRAPPEND k $.s "x"; JSON.ARRAPPEND k $.a members; JSON.ARRINSERT k .a 0 m;
        JSON.ARRINDEX k $.a m; JSON.ARRLEN k .a; JSON.ARRPOP k $.a n; JSON.ARRTRIM k $.a 1 -1;
        JSON.OBJKEYS k; JSON.OBJLEN k $.o; JSON.DEBUG MEMORY k""",
    "bloom": """BF.RESERVE j 0.001 90000; BF.RESERVE j 0.1 n NONSCALING; BF.ADD k at; BF.CARD k;
        BF.MADD k members; BF.INSERT j CAPACITY n EXPANSION 3 ITEMS members; BF.EXISTS k m;
        BF.MEXISTS k members; BF.INFO k; BF.INFO k SIZE; BF.SCANDUMP k d; BF.LOADCHUNK k 7 m""",
    "search": """FT.CREATE m PREFIX 1 j SCHEMA m TAG; FT.ALTER i SCHEMA ADD at TEXT; FT.DROPINDEX i;
        FT.DROPINDEX i DD; FT.ALIASADD m i; FT.ALIASUPDATE alias i; FT.ALIASDEL alias;
        RAFTER.UNDEFINE FLUSHDB; RAFTER.UNDEFINE FLUSHALL; HSET k pairs; HDEL k members""",
    "script": """EVAL source 1 k; EVALSHA sha 1 k; EVAL_RO source 1 k; EVALSHA_RO sha 1 k;
        FCALL pop 1 k; FCALL_RO pick 1 k; SCRIPT LOAD source; SCRIPT EXISTS sha; SCRIPT FLUSH;
        RAFTER.SCRIPT sha; FUNCTION LOAD REPLACE library; FUNCTION DELETE sets; FUNCTION FLUSH;
        FUNCTION LIST; FUNCTION STATS; FUNCTION DUMP; FUNCTION RESTORE libraries REPLACE""",
}
RELOCATING = (
    "MOVE k d; RENAME k j; RENAMENX k j; COPY k j REPLACE; COPY k j DB d REPLACE; SWAPDB d d"
)
GENERIC = """DUMP k; RAFTER.DUMP k; RESTORE k ms payload REPLACE; PERSIST k;
    PEXPIREAT k at; PEXPIRE k ms; EXPIREAT k at; EXPIRE k 1; TTL k; PTTL k; PEXPIRETIME k;
    EXPIRETIME k; OBJECT ENCODING k; OBJECT FREQ k; OBJECT IDLETIME k; OBJECT REFCOUNT k; TYPE k;
    MEMORY USAGE k; UNLINK k; DEL k j; TOUCH k; EXISTS k j; KEYS *; SCAN 0 COUNT 1000; DBSIZE;
    RANDOMKEY; FLUSHDB; FLUSHALL; RAFTER.EVICT ANY k; RAFTER.EVENTS k END; RAFTER.IMAGE name;
    RAFTER.MARK name; RESTORE-ASKING k 0 payload REPLACE; RAFTER.LOAD k at $1 j 0 short;
    RAFTER.LOADNX k at short j 0 $1"""
FEEDS = """RAFTER.FEEDCREATE definition 1 0 0 table; RAFTER.FEEDRENEW feed; RAFTER.FEEDLIST;
    RAFTER.FEEDDELIVER feed 1 changes; RAFTER.FEEDCONFIRM feed 1; RAFTER.FEEDDROP feed;
    RAFTER.FEEDTRIM feed 1 at; RAFTER.WRITER k name"""
DATABASES = 3

_SOURCE = b"return redis.call('srandmember', KEYS[1], 2)"
_LIBRARY = b"""#!lua name=sets
redis.register_function('pop', function(keys) return redis.call('spop', keys[1]) end)
redis.register_function{function_name='pick', flags={'no-writes'},
    callback=function(keys) return redis.call('srandmember', keys[1]) end}"""
_CONSTANTS = {
    "word": b"w" * 70,
    "definition": FeedDefinition(0, b"feed", has_values=True).pack(),
    "table": initial_table(1).pack(),
    "changes": b"\x90",
    "source": _SOURCE,
    "sha": hashlib.sha1(_SOURCE).hexdigest().encode(),
    "library": _LIBRARY,
    "libraries": sealed(b"\xf5" + (0x4000 | len(_LIBRARY)).to_bytes(2, "big") + _LIBRARY),
    "short": b"s\x92\xc4\x01a\xc4\x01b",
    "payload": sealed(b"\x02\x02\x01a\x01b"),
}


def filling(kind: str, size: int) -> list[str]:
    """Return templates that create `k` with the members 1 to `size`."""
    numbers = range(1, size + 1)
    members, pairs = " ".join(map(str, numbers)), " ".join(f"{each} {each}" for each in numbers)
    if kind == "stream":
        added = [f"XADD k {each} f {each}" for each in numbers]
        return [*added, "XGROUP CREATE k g 0", "XREADGROUP GROUP g 0 COUNT n STREAMS k >"]
    return {
        "string": ["SET k m" if size < 100 else f"SETRANGE k {128 * size} m"],
        "hyperloglog": [f"PFADD k {members}"],
        "list": [f"RPUSH k {members}"],
        "set": [f"SADD k {members}"],
        "hash": [f"HSET k {pairs}"],
        "zset": [f"ZADD k {pairs}"],
        "geo": [f"ZADD k {pairs}"],
        "json": [
            'JSON.SET k $ {"n":1,"s":"","o":{"x":1,"b":true},"a":[]}',
            f"JSON.ARRAPPEND k $.a {members}",
        ],
        "bloom": [f"BF.MADD k {members}"],
        "search": [f"HSET k {pairs}", "FT.CREATE i SCHEMA 1 NUMERIC", "FT.ALIASADD alias i"],
        "script": [f"SADD k {members}", "SCRIPT LOAD source", "FUNCTION LOAD REPLACE library"],
    }[kind]


def expand(
    template: str, draw: random.Random, keys: Sequence[bytes], size: int, now_ms: int
) -> Command:
    """Return a command with its canonical name, for values of about `size` members."""
    count = draw.choice((1, 3, draw.randint(1, size)))
    ranges = {
        "m": (1, size),
        "n": (count, count),
        "d": (0, DATABASES - 1),
        "ms": (1, 300),
        "at": (now_ms, now_ms + 300),
    }
    constants = {**_CONSTANTS, "k": keys[0], "j": keys[-1]}
    words: Command = []
    for word in template.split():
        if word in ranges:
            words.append(b"%d" % draw.randint(*ranges[word]))
        elif word in ("members", "pairs"):
            first = draw.randint(1, size)
            words += [b"%d" % (first + at) for at in range(count * (1 + (word == "pairs")))]
        else:
            words.append(constants.get(word) or word.encode())
    is_container = words[0] in (b"SCRIPT", b"FUNCTION")
    return [b"|".join(words[:2]) if is_container else name_of(tuple(words[:2])), *words[1:]]
