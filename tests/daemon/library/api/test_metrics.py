from __future__ import annotations

import asyncio
from pathlib import Path

from rafterd.library.api.node import Node
from tests.daemon.library.api.kit import configs
from tests.daemon.multiraft.machines import Counter


def test_commands_are_counted_and_totals_only_grow(tmp_path: Path) -> None:
    async def main() -> None:
        async with Node(configs(tmp_path, 1)[1]) as node:
            before = node.metrics()
            group = await node.open_group(1, Counter)
            await group.propose(b"1")
            after = node.metrics()
            assert after["proposals_total"] > before["proposals_total"]
            assert (before["groups"], after["groups"], after["groups_led"]) == (0, 1, 1)
            assert all(after[name] >= before[name] for name in before if name.endswith("_total"))

    asyncio.run(main())
