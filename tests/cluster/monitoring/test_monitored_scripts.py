"""MONITOR shows the commands of a script after it, wherever the script runs."""

from pathlib import Path

from rafter_core.features import FEATURE_LEVEL
from tests.cluster.kit import Cluster, running_cluster
from tests.support.raw_client import RawClient
from tests.support.waiting import wait_for

WRITES = b"redis.call('set', KEYS[1], 1) return redis.call('incr', KEYS[2])"
READS = b"redis.call('select', 2) return {redis.call('get', KEYS[1]), {7}}"
MANY = b"for i = 1, 8 do redis.call('echo', string.rep('x', 100000)) end"


def check_scripts(cluster: Cluster, number: int) -> None:
    node = cluster[number]
    wait_for(lambda: node.metric("rafter_feature_level") == FEATURE_LEVEL, "the level has risen")
    with RawClient(node.client_port) as monitor, RawClient(node.client_port) as client:

        def shown(count: int) -> list[bytes]:
            lines = [monitor.line().partition(b" ")[2].rstrip() for _ in range(count)]
            return [line if b" lua] " in line else line.split()[2] for line in lines]

        assert monitor.command(b"MONITOR") == b"+OK\r\n"
        for key in (b"monitored:a", b"monitored:b", b"monitored:c"):
            client.command(b"DEL", key)
            assert shown(1) == [b'"DEL"']
            reply = client.command(b"EVAL", WRITES, b"2", b"monitored:a", key)
            assert reply == (b":2\r\n" if key.endswith(b"a") else b":1\r\n")
            calls = [b'[0 lua] "SET" "monitored:a" "1"', b'[0 lua] "INCR" "%b"' % key]
            assert shown(3) == [b'"EVAL"', *calls]
        client.command(b"EVAL", MANY, b"0")
        assert shown(7)[-1] == b'[0 lua] "... (3 more commands)"'
        assert client.command(b"EVALSHA", b"0" * 40, b"0").startswith(b"-NOSCRIPT")
        client.command(b"HELLO", b"3")
        client.command(b"CLIENT", b"TRACKING", b"ON")
        assert client.command(b"EVAL_RO", READS, b"1", b"none") == b"*2\r\n_\r\n*1\r\n:7\r\n"
        calls = [b'"EVAL_RO"', b'[0 lua] "SELECT" "2"', b'[2 lua] "GET" "none"']
        assert shown(6)[3:] == calls
        client.command(b"MULTI")
        client.command(b"EVAL_RO", READS, b"1", b"none")
        assert client.command(b"EXEC") == b"*1\r\n*2\r\n_\r\n*1\r\n:7\r\n"
        assert shown(5) == [b'"MULTI"', *calls, b'"EXEC"']


def test_scripts_of_several_groups_are_shown_at_the_node_of_the_client(
    three_nodes: Cluster,
) -> None:
    for number in (1, 3):
        check_scripts(three_nodes, number)


def test_scripts_of_the_only_group_are_shown(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, shards=1, groups=1) as cluster:
        check_scripts(cluster, 1)
