"""Server commands with as many arguments as they accept leave the shard running."""

from itertools import count, islice

import pytest

from rafter_kv.server_commands.local_command import MANY, UNLIMITED
from rafter_kv.server_commands.table import COMMANDS
from tests.cluster.kit import running_cluster
from tests.support.raw_client import RawClient, request

SHAPES = {
    "ACL|DRYRUN": ["default MGET / #"],
    "ACL|SETUSER": ["u / ~#", "u / >#", "u / +@all -@read", "u / &#", "u / (~#)", "u / +select|#"],
    "CLIENT|KILL": ["/ ID 9#", "/ ADDR #"],
    "CLIENT|LIST": ["ID / 1#"],
    "CLIENT|TRACKING": ["ON BCAST / PREFIX #:", "ON / NOLOOP"],
    "COMMAND|DOCS": ["/ client"],
    "COMMAND|GETKEYS": ["MGET / #"],
    "COMMAND|GETKEYSANDFLAGS": ["MGET / #"],
    "COMMAND|INFO": ["/ client"],
    "CONFIG|GET": ["/ *#*", "/ *"],
    "CONFIG|SET": ["/ timeout 0"],
    "FUNCTION|LIST": ["/ WITHCODE"],
    "HELLO": ["3 / SETNAME #", "3 / AUTH default #"],
    "INFO": ["/ all", "/ #"],
    "LATENCY|HISTOGRAM": ["/ client", "/ #"],
    "PSUBSCRIBE": ["/ *#?*"],
    "RAFTER.RESHARD": ["MOVE 1 / 0-16383"],
    "REPLCONF": ["/ capa eof"],
}
"""The first arguments and the repeated ones, where not just numbers. `#` counts."""
VARIADIC = [
    spec
    for each in COMMANDS.values()
    for spec in each.subcommands or [each]
    if spec.handler is not None and spec.arity < 0 and spec.name != b"MIGRATE"  # it yields
]
LIMITED = [spec for spec in VARIADIC if spec.arguments_max < UNLIMITED]
PAGED = [spec for spec in VARIADIC if spec.arguments_max == UNLIMITED]


def long_commands(spec, length):
    for shape in SHAPES.get(spec.name.decode(), ["/ #"]):
        head, repeated = (part.split() for part in shape.encode().split(b"/"))
        head = spec.name.split(b"|") + head
        words = (word.replace(b"#", b"%d" % number) for number in count() for word in repeated)
        yield [*head, *islice(words, (length - len(head)) // len(repeated) * len(repeated))]


@pytest.fixture(scope="module")
def node(module_path):
    with running_cluster(module_path, 1, groups=2) as cluster:
        yield cluster[1]


@pytest.mark.parametrize("spec", LIMITED, ids=lambda spec: spec.name.decode())
def test_the_longest_command_is_answered_and_a_longer_one_is_refused(node, spec):
    length = spec.arguments_max + len(spec.name.split(b"|"))
    for command in long_commands(spec, length):
        with RawClient(node.client_port, seconds=30) as client:
            assert b"takes at most" in client.command(*command, b"", b"", b"")
            client.command(b"ACL", b"DELUSER", b"u")
            assert b"takes at most" not in client.command(*command)


@pytest.mark.parametrize("spec", PAGED, ids=lambda spec: spec.name.decode())
def test_a_command_with_many_channels_is_answered(node, spec):
    for command in long_commands(spec, MANY + len(spec.name.split(b"|"))):
        with RawClient(node.client_port, seconds=30) as client:
            assert client.command(*command).startswith(b"*")


def test_script_exists_answers_for_each_of_many_names(node):
    with RawClient(node.client_port) as client:
        assert (
            client.command(b"SCRIPT", b"EXISTS", *[b"x"] * 9000) == b"*9000\r\n" + b":0\r\n" * 9000
        )


def test_channel_lists_are_limited_only_by_the_subscription_setting(tmp_path):
    names = [b"%d" % number for number in range(70_000)]
    extra = {"client": "subscriptions_max = 70000"}

    def confirmations(kind, counts):
        pairs = zip(names, counts, strict=True)
        return b"".join(b"*3%b:%d\r\n" % (request(kind, name)[2:], n) for name, n in pairs)

    with (
        running_cluster(tmp_path, 2, extra=extra) as cluster,
        RawClient(cluster[1].client_port, seconds=30) as client,
        RawClient(cluster[2].client_port, seconds=30) as other,
    ):
        client.send(request(b"SUBSCRIBE", *names) + request(b"PING"))
        expected = confirmations(b"subscribe", range(1, 70_001)) + request(b"pong", b"")
        assert client.exactly(len(expected)) == expected
        other.send(request(b"PUBSUB", b"NUMSUB", *names))
        expected = b"*140000\r\n" + b"".join(request(name)[4:] + b":1\r\n" for name in names)
        assert other.exactly(len(expected)) == expected
        client.send(request(b"UNSUBSCRIBE") + request(b"PING"))
        expected = confirmations(b"unsubscribe", reversed(range(70_000))) + b"+PONG\r\n"
        assert client.exactly(len(expected)) == expected
