"""Tuning parameters of Redis that CONFIG SET accepts and CONFIG GET shows, without any effect."""

import re
from typing import Final

_NUMBER: Final = r"-?[0-9]{1,19}([kmg]?b?)", "argument couldn't be parsed into an integer"
_SWITCH: Final = "yes|no", "argument must be 'yes' or 'no'"
_FORMS: Final = {
    "appendfsync": (
        "everysec|always|no",
        "argument(s) must be one of the following: everysec, always, no",
    ),
    "save": (r"( ?[0-9]{1,10} [0-9]{1,10}\b){0,16}", "Invalid save parameters"),
}

IGNORED_DEFAULTS: Final = {
    "active-expire-effort": "1",
    "activedefrag": "no",
    "activerehashing": "yes",
    "aof-load-truncated": "yes",
    "aof-rewrite-incremental-fsync": "yes",
    "aof-use-rdb-preamble": "yes",
    "appendfsync": "always",
    "appendonly": "no",
    "auto-aof-rewrite-min-size": "67108864",
    "auto-aof-rewrite-percentage": "100",
    "dynamic-hz": "yes",
    "hash-max-listpack-entries": "128",
    "hash-max-listpack-value": "64",
    "hll-sparse-max-bytes": "3000",
    "hz": "10",
    "jemalloc-bg-thread": "yes",
    "lazyfree-lazy-eviction": "no",
    "lazyfree-lazy-expire": "no",
    "lazyfree-lazy-server-del": "no",
    "lazyfree-lazy-user-del": "no",
    "lazyfree-lazy-user-flush": "no",
    "list-compress-depth": "0",
    "list-max-listpack-size": "-2",
    "maxmemory-eviction-tenacity": "10",
    "min-replicas-max-lag": "10",
    "min-replicas-to-write": "0",
    "no-appendfsync-on-rewrite": "no",
    "rdb-save-incremental-fsync": "yes",
    "rdbcompression": "yes",
    "repl-backlog-size": "1048576",
    "repl-backlog-ttl": "3600",
    "repl-diskless-sync": "yes",
    "repl-diskless-sync-delay": "5",
    "repl-ping-replica-period": "10",
    "repl-timeout": "60",
    "replica-lazy-flush": "no",
    "replica-priority": "100",
    "replica-read-only": "yes",
    "replica-serve-stale-data": "yes",
    "save": "",
    "set-max-intset-entries": "512",
    "set-max-listpack-entries": "128",
    "set-max-listpack-value": "64",
    "stop-writes-on-bgsave-error": "yes",
    "stream-node-max-bytes": "4096",
    "stream-node-max-entries": "100",
    "zset-max-listpack-entries": "128",
    "zset-max-listpack-value": "64",
}
OLD_NAMES: Final = {
    name.replace(new, old): name
    for name in IGNORED_DEFAULTS
    for new, old in (("listpack", "ziplist"), ("replica", "slave"))
    if new in name and not name.startswith("set-")
}


def parse_ignored(name: str, text: bytes) -> str:
    """Return the value to store. Raises ValueError if it has the wrong form."""
    pattern, error = _FORMS.get(name, _SWITCH if IGNORED_DEFAULTS[name].isalpha() else _NUMBER)
    value = text.lower().decode("latin-1")
    if not re.fullmatch(pattern, value):
        raise ValueError(error)
    return value
