"""RAFTER.EVICT, which a leader logs to free memory. Clients cannot send it."""

from typing import Final

from rafter_core.features import EVICTION_LEVEL
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.declare import PER_KEY, data_commands
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import Arguments, Result

EVICT: Final = b"RAFTER.EVICT"
ANY: Final = b"ANY"
VOLATILE: Final = b"VOLATILE"

command: Final = data_commands(group="server")


@command(b"RAFTER.EVICT", -3, ("write", "noscript"), "7.4.0", "Evicts keys.", PER_KEY,
         positions=(2, -1, 1), level=EVICTION_LEVEL, traits=Trait.INTERNAL)  # fmt: skip
def evict(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """RAFTER.EVICT ANY | VOLATILE key [key ...]: the number of evicted keys.

    The keys may have changed since the leader chose them. Hidden keys and the streams of feeds
    stay, and with VOLATILE keys without a deadline. An expired key is removed as expired.
    """
    count = 0
    for key in arguments[2:]:
        if keyspace.hides(key):
            continue
        if keyspace.databases.feeds.find(keyspace.number, key) is not None:
            continue
        deadline_ms = keyspace.deadline_ms(key)
        if deadline_ms is not None and deadline_ms <= now_ms:
            keyspace.take(key, now_ms)
        elif deadline_ms is not None or arguments[1] == ANY:
            count += keyspace.remove(key, b"evicted")
    return count
