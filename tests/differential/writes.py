"""A fixed list with every write command, for the comparison of keyspace events."""

import re

from rafter_kv.data.rdb.payload import dump

_LINES = b"""
SET a 1; SET a 1 EX 100; SET a 1 NX; SET a 1 KEEPTTL; SETEX a 10 v; PSETEX a 1000000 v; SETNX n 1
SETNX n 1; GETSET a 5; INCR a; DECR a; INCRBY a 5; DECRBY a 5; INCRBY a x; INCRBYFLOAT a 1.5
APPEND a x; SETRANGE a 0 y; MSET a 1 b 2; MSETNX a 1 c 2; MSETNX c 1 d 2; EXPIRE a 100
EXPIRE a 100 NX; PERSIST a; PERSIST a; EXPIRE a -1; GETEX b EX 100; GETEX b PERSIST; GETEX b
GETEX b PXAT 1; GETDEL c; GETDEL c; DEL d n nothing; HSET h a 1 b 2; HSET h a 1; HMSET h a 1
HSETNX h a 1; HSETNX h c 1; HINCRBY h a 1; HINCRBYFLOAT h a 1; HDEL h zz; HDEL h a b c; COPY h g
UNLINK h g; SET a 1 EX 100; RENAME a r; RENAMENX r a; SET r 1; RENAMENX r a; RENAME r a; COPY a c
COPY a c; COPY a c REPLACE; MOVE c 1; MOVE c 1; SADD s a b c d e; SADD s a; SREM s a; SREM s zz
SADD t b f; SMOVE s t c; SMOVE s t zz; SINTERSTORE u s t; SUNIONSTORE u s t; SDIFFSTORE u s s
SINTERSTORE u s nothing; SREM s b d; SPOP s 5; SMOVE t v b; DEL t v; RPUSH l a b c d e f g
LPUSH l a
LPUSHX l a; RPUSHX l a; LSET l 0 z; LINSERT l BEFORE z y; LREM l 1 y; LTRIM l 0 6; LPOP l
RPOP l 2; LMOVE l l LEFT RIGHT; RPOPLPUSH l k; SORT l ALPHA; SORT l ALPHA STORE s
SORT nothing STORE s; LMPOP 1 l LEFT COUNT 9; ZADD z 1 a 2 b 3 c 4 d 5 e; ZADD z INCR 1 a
ZINCRBY z 1 a; ZREM z a; ZPOPMIN z; ZPOPMAX z; ZREMRANGEBYRANK z 0 0; ZUNIONSTORE y 1 z
ZRANGESTORE y z 0 -1; ZREMRANGEBYSCORE z 0 9; SETBIT i 1 1; BITFIELD i SET u8 0 1
BITOP NOT j i; PFADD p a b; PFMERGE q p; XADD x 1-1 f v; XADD x 1-2 f v; XADD x MAXLEN 5 1-3 f v
XADD x MAXLEN 2 1-4 f v; XTRIM x MAXLEN 2; XTRIM x MAXLEN 1; XDEL x 1-3; XGROUP CREATE x g 0
XGROUP SETID x g 0; XGROUP CREATECONSUMER x g a; XGROUP CREATECONSUMER x g a
XREADGROUP GROUP g a STREAMS x >; XCLAIM x g a 0 1-4; XACK x g 1-4; XGROUP DELCONSUMER x g a
XGROUP DELCONSUMER x g a; XGROUP DESTROY x g; XGROUP DESTROY x g; XDEL x 1-4; XSETID x 1-5
DEL x; SET a 1; PEXPIRE a 100000; EXPIREAT a 9000000000; PEXPIREAT a 9000000000000
COPY a b DB 2; COPY a d; RESTORE e 100000 $dump; RESTORE-ASKING e 0 $dump REPLACE
RESTORE e 1 $dump REPLACE ABSTTL; RPUSH l a b c d e f; BLPOP nothing l 1; BRPOP l 1
BLMPOP 1 2 nothing l RIGHT; BLMOVE l k LEFT RIGHT 1; BRPOPLPUSH l k 1; LMOVE l k RIGHT RIGHT
LTRIM k 1 0; SADD t a; SDIFFSTORE u t nothing; SMOVE t u a; ZADD z 0 a 0 b 0 c 0 d 0 e
ZINTERSTORE y 2 z u; ZDIFFSTORE y 2 z u; BZPOPMIN nothing z 1; BZPOPMAX z 1; BZMPOP 1 1 z MAX
ZMPOP 2 nothing z MIN; ZREMRANGEBYLEX z - +; ZRANGESTORE y z 0 -1; GEOADD g 1 1 a
GEORADIUS g 1 1 5 km STORE y; GEORADIUSBYMEMBER g a 5 km STORE y
GEOSEARCHSTORE y g FROMMEMBER a BYRADIUS 5 km; GEORADIUS g 9 9 5 km STORE y
BITFIELD f SET u8 0 1 SET u8 8 1; BITFIELD f SET u8 0 1
BITFIELD f OVERFLOW FAIL INCRBY u2 99 9; BITOP OR j nothing; XGROUP CREATE x g 0 MKSTREAM
XADD x 1-1 f v; XREADGROUP GROUP g a STREAMS x >; XCLAIM x g b 0 1-1; XAUTOCLAIM x g c 0 0
SADD m $many; SADD m $many new; SADD m $many; SREM m new $many; RPUSH m $many; RPUSH m $many
LPOP m 1100; DEL m; HSET m $many; HDEL m $many; ZADD m $many; ZREM m $many; SADD o a; SPOP o
PFADD m $many
SWAPDB 2 3; FLUSHDB; FLUSHALL
"""
_WORDS = {b"$dump": [dump(b"text")], b"$many": [b"%d" % number for number in range(600)]}
"""With so many members, a command is split."""
_BLOCKING = (b"BL", b"BR", b"BZ")
"""Redis 7.0 refuses some of these in scripts."""

WRITES = [
    [each for word in line.split() for each in _WORDS.get(word, [word])]
    for line in re.split(rb"[;\n]", _LINES.strip())
]


def in_every_context() -> list[list[list[bytes]]]:
    """Return WRITES as they are, in another database, in transactions and in scripts."""
    script = [b"EVAL", b"redis.pcall(unpack(ARGV))", b"0"]
    return [
        WRITES,
        [[b"SELECT", b"5"], *WRITES],
        [each for write in WRITES for each in ([b"MULTI"], write, [b"EXEC"])],
        [[b"MULTI"], *WRITES, [b"EXEC"]],
        [[*script, *write] for write in WRITES if not write[0].startswith(_BLOCKING)],
    ]
