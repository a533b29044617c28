"""Transactions while older nodes lead. `test_dispatch.py` runs random commands this way too."""

from rafter_kv.data.machine.batch_rules import check_commands
from rafter_kv.data.script_requests import PREPARED, has_scripts
from rafter_kv.data.state.scripts import script_name
from tests.kv.server.transactions.kit import Client, connected, script

SOURCE = """
    redis.call('publish', 'news', 'x')
    return redis.call('incr', KEYS[1]) + redis.call('incr', 'c')"""


def test_a_script_that_stays_in_its_group_is_logged_as_it_is() -> None:
    with connected(4, 1) as client:
        command = script("return redis.call('incr', KEYS[1])", "a")
        assert client.run(command) == 1
        assert client.front.submitted == [(client.front.group_of(b"a"), command, True)]


def test_a_cross_group_script_sends_only_what_older_nodes_know() -> None:
    with connected(4, 1) as client, Client(client.server) as listener:
        listener.run("SUBSCRIBE news")
        assert client.run(script(SOURCE, "a b")) == 2
        assert listener.reply().endswith(b"x\r\n")
        assert client.run([b"EVALSHA", script_name(SOURCE.encode()), b"2", b"b", b"a"]) == 3
        assert client.run("MGET a b c") == [b"1", b"1", b"2"]
        for _, commands, _ in client.lanes.traffic:
            check_commands([*map(tuple, commands)], True)
            assert not has_scripts(commands)
            assert commands[-1][0] != PREPARED
