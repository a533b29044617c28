"""Server commands take as many arguments as a request may have, and cost no leadership."""

from functools import lru_cache

import pytest

from rafter_kv.resp.slow_parser import ARGUMENTS_MAX
from rafter_kv.server.commands.table import COMMANDS
from tests.cluster.kit import running_cluster
from tests.cluster.workload import connect
from tests.support.raw_client import RawClient, request

SHAPES = {
    "ACL|DRYRUN": ["default MGET / #", "reader MGET / 1#", "reader SUBSCRIBE / 1#"],
    "ACL|SETUSER": ["u / ~#", "u / >#", "u / +@all -@read", "u / &#", "u / (~#)", "u / +select|#"],
    "CLIENT|KILL": ["/ ID 9#", "/ ADDR #", "ID 999999999 / MAXAGE 1#"],
    "CLIENT|LIST": ["ID / 1#"],
    "CLIENT|TRACKING": ["ON BCAST / PREFIX #:", "ON / NOLOOP"],
    "COMMAND|DOCS": ["/ client"],
    "COMMAND|GETKEYS": ["MGET / #", "XREAD STREAMS / # #"],
    "COMMAND|GETKEYSANDFLAGS": ["MGET / #"],
    "COMMAND|INFO": ["/ client", "/ client|#"],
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
READER = (b"ACL", b"SETUSER", b"reader", b"+@all", b"~1*", b"&1*")


def bulks(words):
    return request(*words).partition(b"\n")[2]


@lru_cache(maxsize=4)
def repetitions(text, count):
    words = text.split()
    if b"#" not in text:
        return bulks(words) * count
    return bulks([word.replace(b"#", b"%d" % number) for number in range(count) for word in words])


def long_commands(spec, length):
    """Yield encoded requests of up to `length` arguments."""
    for shape in SHAPES.get(spec.name.decode(), ["/ #"]):
        first, repeated = shape.encode().split(b"/")
        head, width = spec.name.split(b"|") + first.split(), len(repeated.split())
        count = (length - len(head)) // width
        yield b"*%d\r\n" % (len(head) + count * width) + bulks(head) + repetitions(repeated, count)


@pytest.fixture(scope="module")
def node(module_path):
    with running_cluster(module_path, 1, groups=2) as cluster:
        yield cluster[1]


def answer(node, command):
    """Return the first line of the reply. The rest may be too long to parse here."""
    with RawClient(node.client_port, seconds=300) as client:
        client.command(b"ACL", b"DELUSER", b"u")
        client.command(*READER)
        client.send(command)
        return client.line()


@pytest.mark.parametrize("spec", VARIADIC, ids=lambda spec: spec.name.decode())
def test_a_long_command_is_answered_like_a_short_one(node, spec):
    for short, long in zip(long_commands(spec, 40), long_commands(spec, 3000), strict=True):
        expected = answer(node, short)
        length = None if expected.startswith((b"-", b"+")) else 1
        assert answer(node, long)[:length] == expected[:length]


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(1800)
def test_the_longest_request_costs_no_leadership(tmp_path):
    extra = {"client": "query_buffer_bytes_max = 134217728", "peer": "frame_bytes_max = 134217728"}
    with running_cluster(tmp_path, 3, groups=1, extra=extra) as cluster:
        node = cluster[cluster.leader_of(1)]
        terms = node.metric("rafter_raft_term")
        assert terms
        for spec in VARIADIC:
            for command in long_commands(spec, ARGUMENTS_MAX):
                assert b"Protocol error" not in answer(node, command)
                assert node.metric("rafter_raft_term") == terms, command[:40]


def test_the_keys_of_a_large_command_are_found_and_checked(node):
    keys = [b"1%d" % number for number in range(35_000)]
    read = [b"XREAD", b"STREAMS", *keys, *[b"0"] * len(keys)]
    with RawClient(node.client_port, seconds=30) as client:
        client.command(*READER)
        client.send(request(b"COMMAND", b"GETKEYS", *read))
        assert client.exactly(len(request(*keys))) == request(*keys)
        assert client.command(b"ACL", b"DRYRUN", b"reader", *read) == b"+OK\r\n"
        read[1 + len(keys)] = b"2"
        assert b"No permissions" in client.command(b"ACL", b"DRYRUN", b"reader", *read)


@pytest.mark.parametrize("is_transaction", [False, True])
def test_commands_keep_their_order_around_long_ones(node, is_transaction):
    patterns = [f"~{number}:*" for number in range(20_000)]
    with connect(node.client_port, seconds=30.0) as client:
        pipeline = client.pipeline(transaction=is_transaction)
        pipeline.execute_command("ACL", "SETUSER", "large", "reset", *patterns, "(~a +get)")
        pipeline.execute_command("ACL", "SETUSER", "large", "~last")
        pipeline.execute_command("ACL", "SETUSER", "large", *patterns, "nonsense")
        pipeline.execute_command("COMMAND", "DOCS", *["nothing"] * 3000).echo("end")
        pipeline.response_callbacks = {}
        first, second, wrong, *rest = pipeline.execute(raise_on_error=False)
        assert (first, second, rest[1]) == (b"OK", b"OK", b"end")
        assert "'nonsense': Syntax error" in str(wrong)
        assert not rest[0]
        assert (
            f"user large off {' '.join(patterns)} ~last -@all (~a -@all +get)" in client.acl_list()
        )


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


def test_a_long_hello_switches_the_protocol_at_its_place_in_a_pipeline(node):
    nothing = request(b"CLIENT", b"GETNAME") + request(b"GET", b"nothing")
    with RawClient(node.client_port) as client:
        client.send(nothing + request(b"HELLO", b"3", *[b"SETNAME", b"x"] * 2000) + nothing)
        assert [client.reply()[:2] for _ in range(5)] == [b"$-", b"$-", b"%7", b"$1", b"_\r"]
