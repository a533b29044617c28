"""Helpers for tests that search on real nodes."""

from typing import Any

import redis

from tests.support.waiting import wait_for


def ask(client: redis.Redis, *words: object) -> Any:
    """Send a command, and return its reply without the conversions of redis-py."""
    return client.execute_command(str(words[0]).lower().encode(), *words[1:])


def information(client: redis.Redis, index: str) -> dict[bytes, Any]:
    """Return FT.INFO; nothing while the node loads its libraries."""
    try:
        reply = ask(client, "FT.INFO", index)
    except redis.ResponseError as error:
        if not str(error).startswith("BUSY"):
            raise
        return {}
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


def wait_until_built(client: redis.Redis, index: str) -> None:
    wait_for(lambda: information(client, index).get(b"indexing") == 0, f"{index} is built", 100)


def create(client: redis.Redis, index: str, schema: str, head: str = "") -> None:
    """Create an index of the keys that begin with its name and a colon, and wait for it."""
    ask(
        client,
        "FT.CREATE",
        index,
        *head.split(),
        "PREFIX",
        1,
        f"{index}:",
        "SCHEMA",
        *schema.split(),
    )
    wait_until_built(client, index)


def found(client: redis.Redis, index: str, query: str = "*") -> list[str]:
    """Return the names after the colon of the keys that a query finds."""
    _, *keys = ask(client, "FT.SEARCH", index, query, "NOCONTENT", "LIMIT", 0, 1000, "DIALECT", 2)
    return [key.decode().partition(":")[2] for key in keys]
