"""JSON replies that are deep, long or differ by protocol, on their way between shards."""

from tests.cluster.kit import Cluster
from tests.support.raw_client import RawClient, execute
from tests.support.waiting import wait_for

KEYS = [b"json-replies:%d" % number for number in range(4)]
"""Some of them are on another shard or node than the client."""


def test_replies_keep_their_shape_alone_in_transactions_and_in_scripts(cluster: Cluster) -> None:
    wait_for(cluster[1].has_all_commands, "the node takes all commands")
    nested = b"*2\r\n+[\r\n" * 128 + b":1\r\n"
    with RawClient(cluster[1].client_port, seconds=60) as client:
        client.command(b"HELLO", b"3")
        for key in KEYS:
            client.command(b"JSON.SET", key, b"$", b"[" * 128 + b"1" + b"]" * 128)
            assert client.command(b"JSON.RESP", key) == nested
            length = b"return #redis.call('JSON.RESP', KEYS[1])"
            assert client.command(b"EVAL", length, b"1", key) == b":2\r\n"
            reply = execute(client, b"JSON.RESP " + key, b"JSON.SET %b $ [0.5]" % key)
            assert reply == b"*2\r\n%b+OK\r\n" % nested
            client.command(b"JSON.ARRAPPEND", key, b"$", *[b"0.5"] * 2999)
            reply = client.command(b"JSON.NUMINCRBY", key, b"$.*", b"1")
            assert reply == b"*3000\r\n" + b",1.5\r\n" * 3000
            assert client.command(b"JSON.RESP", key) == b"*3001\r\n+[\r\n" + b",1.5\r\n" * 3000
            assert client.command(b"JSON.ARRLEN", key, b"$.*") == b"*3000\r\n" + b"_\r\n" * 3000
            floats = b"*1\r\n*3001\r\n+[\r\n" + b",1.5\r\n" * 3000
            assert client.command(b"JSON.RESP", key, b"$") == floats
            kinds = b"*1\r\n*3000\r\n" + b"$6\r\nnumber\r\n" * 3000
            assert client.command(b"JSON.TYPE", key, b"$.*") == kinds
            reply = execute(client, b"JSON.RESP %b $" % key, b"JSON.NUMMULTBY %b $.* 2" % key)
            assert reply == b"*2\r\n%b*3000\r\n%b" % (floats, b",3\r\n" * 3000)
        client.command(b"DEL", *KEYS)
