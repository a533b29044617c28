"""Machines that use the log's time, and propose commands of their own."""

import json
import time

import pytest

from tests.daemon.library.api.kit import with_nodes


class Alarm:
    """Rings 0.2 s after the command `set`, and records the programs of the members."""

    def __init__(self, program=b"a"):
        self.program, self.now = program, 0.0
        self.state = {"due": None, "rung": [], "programs": ""}

    def set_log_time(self, seconds):
        self.now = seconds

    def describe_program(self):
        return self.program

    def plan_command(self, programs):
        seen = b"".join(each or b"-" for each in programs.values())
        if seen.decode() != self.state["programs"]:
            return 0, seen
        return self.state["due"] and (self.state["due"], b"ring")

    def apply(self, commands):
        for command in commands:
            if command == b"set":
                self.state["due"] = self.now + 0.2
            elif command != b"ring":
                self.state["programs"] = command.decode()
            elif self.state["due"]:
                self.state["rung"].append(self.now)
                self.state["due"] = None
        return [self.now] * len(commands)

    def query(self, name):
        return self.state[name]

    def snapshot(self):
        yield json.dumps(self.state).encode()

    def restore(self, chunks):
        self.state = json.loads(b"".join(chunks))


@pytest.mark.parametrize("threaded", [False, True])
@with_nodes
async def test_the_leader_proposes_on_time_and_knows_the_programs_of_all_members(nodes, threaded):
    groups = [await nodes.open(node, Alarm, threaded=threaded) for node in (1, 2)]
    groups.append(await nodes.open(3, lambda: Alarm(b"b"), threaded=threaded))
    await groups[0].wait_for("programs", "aab".__eq__, timeout=30)
    set_at = await groups[1].propose(b"set", timeout=30)
    assert abs(set_at - time.time()) < 3600
    await nodes.stop(3)
    rung = [await group.wait_for("rung", timeout=30) for group in groups[:2]]
    assert rung[0] == rung[1]
    assert rung[0][0] >= set_at + 0.2
    await groups[0].wait_for("programs", "aa-".__eq__, timeout=30)
