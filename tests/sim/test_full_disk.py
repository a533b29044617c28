"""What clients see of expired keys while no disk has space."""

from __future__ import annotations

from tests.sim.faults import _is_file
from tests.sim.scripted import ask, let_pass, scripted


def test_commands_across_groups_report_no_expiration_that_is_not_final() -> None:
    count = "return(redis.call('EXISTS',KEYS[1])+redis.call('EXISTS',KEYS[2]))"
    fail = "error(redis.call('EXISTS',KEYS[1])+redis.call('EXISTS',KEYS[2]))"
    with scripted(nodes=1, groups=2) as cluster:
        ask(cluster, 1, "SET a 1 EX 8", "SET {a}kept 1", "SET b 1")
        ask(cluster, 1, f"SCRIPT LOAD {count}", f"SCRIPT LOAD {fail}")
        disk = cluster.nodes[1].disk
        paths = [path for path in disk.files.paths() if _is_file(disk.files, path)]
        disk.is_faulty = True
        disk.files.capacity_bytes = sum(len(disk.files.contents(path)) for path in paths)
        while ask(cluster, 1, "SET b " + 30_000 * "x") == ["OK"]:
            pass
        let_pass(cluster, 10.0)
        for line in (
            "SINTER a b{b}",
            "LCS a b{b}",
            "RENAME a b",
            "COPY a b",
            f"EVAL_RO {count} 2 a b",
            f"EVAL_RO {fail} 2 a b",
        ):
            (reply,) = ask(cluster, 1, line)
            assert reply.startswith("MISCONF A key that this command reads has expired"), line
        assert ask(cluster, 1, "LCS {a}kept b{b}", f"EVAL_RO {count} 2 {{a}}kept b") == ["", "2"]
