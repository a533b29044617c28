"""Delivers ADMIN items to one service, as the table of a shard does."""

from typing import Any

from rafterd.multiraft.admin import AdminTable


def receive(service: Any, node: int, shard: int, items: list[Any]) -> None:
    """Pass items from (node, shard) to a service of node 1. Raises PayloadError."""
    table = AdminTable(1)
    table.add(service.handlers)
    table.receive(node, shard, items)
