"""A simulated cluster in which tests lock keys by hand."""

from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafter_kv.server.front_end.in_flight.transaction import Step, Transaction
from rafterd.kv_service.in_doubt import InDoubtTransactions
from tests.daemon.fakes import FakeConnection
from tests.daemon.stepped_cluster import STEP_SECONDS, Cluster

COORDINATOR, CLIENTS = 4, 5
"""Nodes without replicas."""


class LockBench(Cluster):
    """Three groups on nodes 1 to 3. Routers time out after 0.6 s."""

    def __init__(self) -> None:
        super().__init__(1, dict.fromkeys(range(1, 6), 1), dict.fromkeys((1, 2, 3), (1, 2, 3)))
        self.fabric.delay_steps_max = 1
        self.router = self.shards[CLIENTS, 0].router
        self.lanes = self.shards[COORDINATOR, 0].lanes
        self._lane_of: dict[int, int] = {}
        self.wait(0.4)
        self.results(self.send("GET warm"))

    def wait(self, seconds: float) -> None:
        for _ in range(round(seconds / STEP_SECONDS)):
            self.step()

    def results(self, slot: ReplySlot) -> list[object]:
        """Run until a slot is complete."""
        for _ in range(300):
            if not slot.waiting:
                return [*slot.replies]
            self.step()
        raise AssertionError("no answer")

    def send(self, *lines: str, by: FakeConnection | None = None, group: int = 1) -> ReplySlot:
        """Submit commands, by default of a new connection."""
        slot = (by or FakeConnection()).slot(len(lines))
        for at, line in enumerate(lines):
            is_read = line.startswith(("GET", "RAFTER.WATCH", "PEXPIRETIME"))
            self.router.submit(group, line.encode().split(), not is_read, slot, at)
        return slot

    def send_step(self, step: str, *lines: str, group: int = 1) -> ReplySlot:
        """Submit a step such as "FINISH 7 1" on the lane of its transaction."""
        number = int(step.split()[1])
        lane = self._lane_of[number] = self._lane_of.get(number) or self.lanes.take()
        commands = [[TOGETHER], *(line.encode().split() for line in ("RAFTER." + step, *lines))]
        slot = FakeConnection().slot(len(commands))
        self.lanes.submit(lane, group, commands, slot)
        return slot

    def lock(self, number: int, key: str, group: int = 1) -> None:
        """Prepare a transaction that sets a key to 10. Its home is group 3."""
        slot = self.send_step(f"HOLD {number} 3 0 0", f"SET {key} 10", group=group)
        assert self.results(slot)[0] == "+OK"

    def lock_in_doubt(self, number: int, key: str) -> None:
        """Lock a key of group 1 until its lease has expired. Nobody asks for the outcome."""
        self.lock(number, key)
        self.lanes._leases.clear()
        for shard in self.shards.values():
            shard.unfinished = InDoubtTransactions(shard.lanes, {})
        self.wait(1.1)


class ThreeGroupBench(LockBench):
    """The keys b, c and a are in the groups 1, 2 and 3."""

    timeout_steps = 400

    def transact(self, *commands: list[bytes]) -> ReplySlot:
        slot = FakeConnection().slot(len(commands))
        steps = [Step(0, command, slot, at) for at, command in enumerate(commands)]
        self.shards[CLIENTS, 0].coordinator.submit(Transaction(slot.connection, steps))
        return slot
