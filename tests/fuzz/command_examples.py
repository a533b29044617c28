"""Valid commands for each data type, and the arguments that the fuzzer puts into them."""

_WORD_MAX = (1 << 64) - 1
EXTREMES = (
    [b"%d" % number for number in (0, 1, -1, 2, -2, 3000, -3000)],
    [b"%d" % number for number in ((1 << 63) - 1, (1 << 63) - 2, -(1 << 63), 1 - (1 << 63))],
    [
        b"%d" % (sign * (1 << bits) + offset)
        for bits in (32, 33, 52, 53, 59, 62, 63, 64)
        for sign in (1, -1)
        for offset in (0, -1)
    ],
    b"inf -inf nan (inf -0 1e308 -1.7e308 5e-324 1e4932 1e19 0x1p1023 180 -180 85.05112878".split(),
    [
        b"", b"\xff\r\n\0", b"(", b"[", b"*", b"$", b"+", b"-", b">", b"0-0", b"(0-0", b"1_0",
        b"9" * 5000, b"0" * 5000 + b"1", b"1e" + b"9" * 5000, b"0x1p" + b"9" * 5000,
        b"#%d" % (1 << 62), b"%d-*" % _WORD_MAX, b"%d-%d" % (_WORD_MAX, _WORD_MAX),
        b"(%d-%d" % (_WORD_MAX, _WORD_MAX), b"*[^a]" * 50, b"i" + b"9" * 5000,
    ],
)  # fmt: skip

_MANY = " ".join(map(str, range(2600)))
_ANY = """; COPY k j REPLACE; COPY k j DB 1; MEMORY USAGE k SAMPLES 5; OBJECT ENCODING k;
    RAFTER.DUMP k; RAFTER.LOAD j 0 $1 k 1800000000000 $2; RAFTER.LOADNX k 0 $1 j 0 $2"""
_SORT = "; SORT k LIMIT 0 2 DESC; SORT k BY * GET # GET *->a LIMIT 1 2 ALPHA STORE j"
_STRING = """; SET k 1 EX 100; SET k 1 PXAT 1800000000000 GET; GETEX k PX 1000; SETEX k 10 1;
    INCRBY k 1; DECRBY k 1; INCR k; DECR k; INCRBYFLOAT k 1.5; APPEND k 1; SETRANGE k 1 1;
    GETRANGE k 0 -1; LCS k j IDX MINMATCHLEN 1; SETBIT k 1 1; GETBIT k 1; BITCOUNT k 0 -1 BIT;
    BITPOS k 1 0 -1 BIT; BITPOS k 0 1; BITOP XOR j k j; BITFIELD k SET i64 0 1 GET u63 #1;
    BITFIELD k OVERFLOW SAT INCRBY i64 0 1 OVERFLOW WRAP INCRBY u63 1 1; SET k 1 IFDEQ 1"""
_KEY = """; SET k 1; EXPIRE k 100 GT; PEXPIRE k 100; EXPIREAT k 1800000000; PEXPIREAT k 1; TTL k;
    PTTL k; EXPIRETIME k; PEXPIRETIME k; PERSIST k; SCAN 0 MATCH * COUNT 5; KEYS *; RANDOMKEY;
    MOVE k 1; SWAPDB 0 1; RENAME k j; MSET k 1 j 2; MSETNX 1 1 2 2; DBSIZE;
    MSETEX 2 k 1 j 2 XX PX 1000; MSETEX 1 k 1 KEEPTTL"""
_HYPERLOGLOG = """; PFADD k 1 2 3; PFCOUNT k; PFCOUNT k j; PFMERGE j k; PFMERGE k j; APPEND k 1;
    SETRANGE k 17 1; BITFIELD k SET i64 64 1; BITFIELD k SET i64 128 -1; SETBIT k 39 0"""
_HASH = """; HSET k a 1; HINCRBY k a 1; HINCRBYFLOAT k a 1.5; HRANDFIELD k 2 WITHVALUES; HDEL k 1;
    HRANDFIELD k -2; HSCAN k 0 MATCH * COUNT 5; HGETALL k; HSETNX k 1 1"""
_LIST = """; RPUSH k 1 2 3; LPOP k 1; RPOP k 1; LINDEX k 1; LSET k 1 1; LRANGE k 0 -1; LREM k 1 1;
    LTRIM k 0 -1; LPOS k 1 RANK 1 COUNT 1 MAXLEN 5; LINSERT k BEFORE 1 1; LMOVE k k LEFT RIGHT;
    LMPOP 1 k LEFT COUNT 1; BLPOP k 1; BLMPOP 1 1 k RIGHT COUNT 1; BLMOVE k j LEFT LEFT 1"""
_SET = """; SADD k 1 2 3; SPOP k 1; SRANDMEMBER k 2; SSCAN k 0 MATCH * COUNT 5; SMOVE k j 1;
    SINTERCARD 2 k j LIMIT 1; SUNIONSTORE k k j; SDIFF k j; ZUNION 2 k j WEIGHTS 1 2"""
_SORTED_SET = """; ZADD k 1 a 2 b; ZADD k GT INCR 1 a; ZINCRBY k 1 a; ZRANGE k 0 -1 REV WITHSCORES;
    ZRANGE k 0 5000 BYSCORE LIMIT 0 2; ZRANGESTORE j k + - BYLEX REV LIMIT 0 2; ZCOUNT k 0 5;
    ZLEXCOUNT k - +; ZREMRANGEBYRANK k 1 1; ZREMRANGEBYSCORE k 1 1; ZREMRANGEBYLEX k [2 [b;
    ZPOPMIN k 1; ZMPOP 1 k MAX COUNT 1; BZPOPMAX k 1; ZRANDMEMBER k 2 WITHSCORES; ZSCAN k 0 COUNT 5;
    ZUNIONSTORE k 2 k j WEIGHTS 1 -1; ZINTERSTORE k 2 k k WEIGHTS 1 0 AGGREGATE MIN;
    ZINTER 2 k k WEIGHTS 1 -1 WITHSCORES; ZINTERCARD 1 k LIMIT 1; ZRANK k a WITHSCORE"""
_GEO = """; GEOADD k 1 1 a; ZADD k 1 a; ZADD k 1 b; GEOPOS k a b; GEOHASH k a b; GEODIST k a b km;
    GEORADIUS k 1 1 500 km WITHDIST WITHHASH WITHCOORD COUNT 2 ANY; GEORADIUSBYMEMBER k a 500 mi;
    GEOSEARCH k FROMMEMBER a BYBOX 500 500 km DESC COUNT 2 WITHHASH WITHDIST;
    GEOSEARCHSTORE j k FROMLONLAT 1 1 BYBOX 500 500 m STOREDIST"""
_STREAM = """XADD k 1 a 1 & XADD k 2 a 1 & XADD k 3 b 1 & XGROUP CREATE k g 0
    & XREADGROUP GROUP g c COUNT 2 STREAMS k >; XADD k * a 1; XADD k MAXLEN ~ 5 LIMIT 5 * a 1;
    XTRIM k MINID 2; XDEL k 2; XRANGE k - + COUNT 2; XREVRANGE k + - COUNT 2; XACK k g 1;
    XDELEX k DELREF IDS 2 1 3; XACKDEL k g ACKED IDS 2 1 2;
    XCFGSET k IDMP-DURATION 5 IDMP-MAXSIZE 2;
    XADD k IDMP p 1 ACKED MAXLEN 2 * a 1; XTRIM k MINID 2 DELREF; XIDMPRECORD k p 1 2;
    XNACK k g FAIL IDS 2 1 3 RETRYCOUNT 2 FORCE; XREADGROUP GROUP g d CLAIM 0 STREAMS k >;
    XSETID k 1800000000000 ENTRIESADDED 9 MAXDELETEDID 1; XGROUP SETID k g 0 ENTRIESREAD 1;
    XGROUP CREATE k h $ ENTRIESREAD 1; XGROUP DELCONSUMER k g c; XREAD COUNT 1 BLOCK 1 STREAMS k 0;
    XREADGROUP GROUP g c COUNT 2 STREAMS k >; XREADGROUP GROUP g c STREAMS k 0; XPENDING k g;
    XPENDING k g IDLE 0 - + 5; XCLAIM k g c 0 1 IDLE 1 RETRYCOUNT 1 FORCE LASTID 1;
    XCLAIM k g d 0 1 2 TIME 1; XAUTOCLAIM k g d 0 0 COUNT 2; XINFO STREAM k FULL COUNT 5;
    XINFO STREAM k; XINFO GROUPS k; XINFO CONSUMERS k g"""

_JSON = """JSON.SET k $ {"a":[1,2.5,[3]],"n":1,"s":"x","b":true}; JSON.SET k $.n 1;
    JSON.DEL k $.a[0];
    JSON.MSET k $.a[1] 2 j . 3; JSON.MERGE k $ {"n":null,"o":{"n":2}}; JSON.GET k INDENT 1 $..* .n;
    JSON.MGET k j $.*; JSON.CLEAR k $.o; JSON.TYPE k $..*; JSON.RESP k $; JSON.TOGGLE k $.b;
    JSON.NUMINCRBY k $..* 1; JSON.NUMMULTBY k .n 2; JSON.STRAPPEND k $.s "y"; JSON.STRLEN k $.s;
    JSON.ARRAPPEND k $..* 1 2; JSON.ARRINSERT k $.a 1 2; JSON.ARRINDEX k $.a 1 0 5; JSON.OBJKEYS k;
    JSON.ARRPOP k $.a 1; JSON.ARRTRIM k $..* 1 2; JSON.ARRLEN k .a; JSON.OBJLEN k $"""

_BLOOM = """BF.RESERVE k 0.01 2 EXPANSION 2; BF.ADD k 1; BF.MADD k 2 3 4; BF.EXISTS k 1; BF.CARD k;
    BF.INSERT j CAPACITY 1 ERROR 0.1 NONSCALING ITEMS 1 2; BF.MEXISTS k 1 5; BF.INFO k SIZE;
    BF.SCANDUMP k 0; BF.SCANDUMP k 1; BF.LOADCHUNK k 9 12345678"""

_COLLECTIONS = {
    "PFADD": _HYPERLOGLOG,
    "HSET": _HASH,
    "RPUSH": _LIST + _SORT,
    "SADD": _SET + _SORT,
    "ZADD": _SORTED_SET + _SORT,
}
_SMALL = [
    "SET k 1" + _STRING,
    "SET k 1" + _KEY,
    "GEOADD k 1 1 a 2 2 b" + _GEO,
    *[_STREAM] * 3,
    _JSON,
    _BLOOM,
    *(f"{add} k 1 2 3 4{commands}" for add, commands in _COLLECTIONS.items()),
]
_LARGE = [f"{add} k {_MANY}{commands}" for add, commands in _COLLECTIONS.items()]
EXAMPLES = [commands + _ANY for commands in _SMALL * 5 + _LARGE]
"""Commands separated by `;`. The first ones, joined by `&`, create the key `k`."""
