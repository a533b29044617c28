"""Whether a command reads or writes each of its keys, for the ACL rules `%R~` and `%W~`.

As in Redis, a command reads a key if it returns or copies a part of its value. A command that is
not listed here needs both permissions, unless it is read-only.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.front_end.user import READ, READ_WRITE, WRITE

if TYPE_CHECKING:
    from rafter_kv.command_spec import CommandSpec

_NAMES: Final = {
    (0, 0): b"""EXISTS HEXISTS HLEN HSTRLEN LLEN MEMORY|USAGE OBJECT|ENCODING OBJECT|FREQ
        OBJECT|IDLETIME OBJECT|REFCOUNT SCARD SISMEMBER STRLEN TOUCH TYPE WATCH XLEN ZCARD""",
    (WRITE, WRITE): b"""APPEND DEL EXPIRE EXPIREAT GEOADD HDEL HMSET HSET HSETNX LINSERT LPUSH
        LPUSHX LREM LSET LTRIM MSET MSETNX PERSIST PEXPIRE PEXPIREAT PFADD PSETEX RESTORE
        RESTORE-ASKING RPUSH RPUSHX SADD SETEX SETNX SETRANGE SREM UNLINK XACK XADD XDEL
        XGROUP|CREATE XGROUP|CREATECONSUMER XGROUP|DELCONSUMER XGROUP|DESTROY XGROUP|SETID XSETID
        XTRIM ZADD ZREM ZREMRANGEBYLEX ZREMRANGEBYRANK ZREMRANGEBYSCORE
        HEXPIRE HEXPIREAT HPERSIST HPEXPIRE HPEXPIREAT HSETEX""",
    (WRITE, READ): b"""BITOP GEOSEARCHSTORE SDIFFSTORE SINTERSTORE SUNIONSTORE ZDIFFSTORE
        ZINTERSTORE ZRANGESTORE ZUNIONSTORE""",
    (READ_WRITE, WRITE): b"BLMOVE BRPOPLPUSH LMOVE RENAME RENAMENX RPOPLPUSH SMOVE",
    (READ, WRITE): b"COPY GEORADIUS GEORADIUSBYMEMBER SORT",
    (READ, READ): b"XREADGROUP",
    (READ_WRITE, READ): b"PFMERGE",
}
_ACCESS: Final = {name: access for access, names in _NAMES.items() for name in names.split()}
_READING_OPTIONS: Final = frozenset((b"GET", b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"))


def key_access(spec: CommandSpec, command: list[bytes]) -> tuple[int, int]:
    """Return the permissions that a command needs for its first key, and for the others."""
    if spec.name == b"SET" and _READING_OPTIONS.isdisjoint(map(bytes.upper, command[3:])):
        return WRITE, WRITE
    needed = READ if "readonly" in spec.flags else READ_WRITE
    return _ACCESS.get(spec.name, (needed, needed))
