"""Deletes a node's data, and replaces the node as an operator would.

Only one node at a time loses data, since a write may have just two copies.
"""

from __future__ import annotations

import contextlib
import re
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypeVar

import redis

from tests.cluster.kit import Node
from tests.cluster.status import is_in_its_place, status
from tests.cluster.workload import connect
from tests.nemesis.cluster import Ground, others_of, restart_if_ended
from tests.support.waiting import wait_for

Answer = TypeVar("Answer")

ANSWER_SECONDS = 90.0
"""How long other faults may keep a step of the replacement from being done."""


@contextlib.contextmanager
def losing_data(ground: Ground, lost: Node, *, is_empty_first: bool) -> Iterator[None]:
    """Empty a node; on leaving, it has its place and its data again.

    `is_empty_first`: the empty node starts before the lost one is given up, and not after that.
    Raises AssertionError for a step that takes too long.
    """
    with ground.one_lost:
        incarnation = until(
            lambda: _known_to_all(others_of(ground, lost), lost), f"all nodes know node {lost.node}"
        )
        until(lambda: _update_peers(others_of(ground, lost), lost), "a node has given a token")
        lost.kill()
        try:
            _empty(lost.data_directory)
            yield
            if is_empty_first:
                lost.start()
            until(
                lambda: _give_up(others_of(ground, lost), lost, incarnation),
                f"node {lost.node} is given up",
            )
        finally:
            restart_if_ended(lost)
        until(
            lambda: _is_back(others_of(ground, lost), lost), f"node {lost.node} has its place again"
        )


def until(ask: Callable[[], Answer | None], what: str) -> Answer:
    """Wait until the answer is something; a node that cannot be asked gives none yet.

    Raises AssertionError if it takes too long.
    """

    def answer() -> Answer | None:
        with contextlib.suppress(redis.RedisError):
            return ask()
        return None

    return wait_for(answer, what, ANSWER_SECONDS)


def _known_to_all(others: list[Node], node: Node) -> object:
    """Return the incarnation of a node if all others know the same one, or nothing.

    One that has never heard of it would let in another one under its id.
    """
    known = {status(other).get(node.node, {}).get(b"incarnation") for other in others}
    return known.pop() if len(known) == 1 else None


def _update_peers(others: list[Node], node: Node) -> bool:
    """Give a node a token if its configuration names removed nodes, as the manual says."""
    text = node.config_path.read_text()
    if {*map(int, re.findall(r'"(\d+)@', text))} <= {each.node for each in (node, *others)}:
        return True
    with connect(others[0].client_port) as client:
        _, token, peers = client.execute_command("RAFTER.NODE", "TOKEN", node.node)
    lines = f"[cluster]\njoin = {[each.decode() for each in peers]}\ntoken = {token.decode()!r}"
    text = re.sub(r"(?m)^(id|groups|replication|initial|join|token) = .*\n", "", text)
    node.config_path.write_text(text.replace("[cluster]", lines.replace("'", '"')))
    return True


def _give_up(others: list[Node], node: Node, incarnation: object) -> bool:
    """Ask each of the others in turn, until one says that it is done, or was."""
    for other in others:
        client = connect(other.client_port)
        try:
            client.execute_command("RAFTER.REPLACE", node.node, incarnation, "FORCE")
        except redis.ResponseError as error:
            if "any more" in str(error):
                return True
        except redis.RedisError:
            pass
        else:
            return True
        finally:
            client.close()
    return False


def _is_back(others: list[Node], lost: Node) -> bool:
    """Tell whether all others know the node as a full member; it may end while its disk is full."""
    restart_if_ended(lost)
    return all(is_in_its_place(node, lost) for node in others)


def _empty(directory: Path) -> None:
    """Remove a directory's contents. It may be a mount point."""
    for path in directory.iterdir():
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)  # what fills a disk may just have been taken away
