"""Lets the clients of replicated objects run in the simulator."""

from rafterd.testing.ledger import numbered


class NumberedGroup:
    """Speaks to the simulator's wrapper of a machine."""

    def __init__(self, group, numbers, stale):
        self.group, self.numbers, self.stale = group, numbers, stale

    async def propose(self, command, **options):
        return (await self.group.propose(numbered(next(self.numbers), command), **options))[1]

    async def read(self, question, **options):
        return (await self.group.read([question], **options | {"stale": self.stale}))[1]
