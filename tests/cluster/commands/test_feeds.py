"""Change feeds on real nodes."""

import asyncio
import json
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import takewhile

import pytest
import redis

from tests.cluster.growing import cli
from tests.cluster.kit import HOST, running_cluster
from tests.cluster.resharding import reshard
from tests.cluster.workload import connect
from tests.nemesis.feed_mirror import FeedMirror
from tests.support.waiting import wait_for


@pytest.fixture(scope="module", params=[1, 3])
def node(request, module_path):
    with running_cluster(module_path / str(request.param), 1, groups=request.param) as cluster:
        yield cluster


@pytest.fixture
def client(node):
    with redis.Redis(HOST, node[1].client_port, decode_responses=True, protocol=2) as client:
        yield client
        for each in feeds(client):
            assert feed(client, "DROP", each["stream"]) == 1
        client.flushall()


def feed(client, *words):
    return client.execute_command("RAFTER.FEED", *words)


def feeds(client):
    return [dict(zip(row[::2], row[1::2], strict=True)) for row in feed(client, "LIST")]


def entries(client, stream="s"):
    wait_for(lambda: not any(each["pending"] for each in feeds(client)), "all is delivered")
    return [" ".join(fields.values()) for _, fields in client.xrange(stream)]


def test_entries_have_event_key_sequence_and_value(client):
    client.set("a", "before")
    feed(client, "CREATE", "s", "MATCH", "a*", "VALUES")
    for line in (
        "SET a 1",
        "SET b 1",
        "SET a 9 NX",
        "INCR a",
        "DEL a",
        "HSET a f v",
        "COPY a a DB 1",
    ):
        client.execute_command(line)
    client.eval("redis.call('PEXPIRE', 'a', 1)", 0)
    wait_for(lambda: client.xlen("s") == 6, "the key has expired")
    expected = ["set a 1 1", "incrby a 2 2", "del a 3", "hset a 4", "expire a 5", "expired a 6"]
    assert entries(client) == expected


def test_feeds_filter_by_class_are_trimmed_and_do_not_feed_each_other(client):
    feed(client, "CREATE", "s", "MAXLEN", 2)
    feed(client, "CREATE", "t", "EVENTS", "n")
    for value in range(5):
        client.set("a", value)
    assert (entries(client), entries(client, "t")) == (["set a 4", "set a 5"], ["new a 1"])


def test_in_the_group_of_the_stream_the_entry_is_part_of_the_write(client):
    feed(client, "CREATE", "s")
    assert client.pipeline().set("{s}a", 1).xlen("s").execute() == [True, 1]


@pytest.mark.parametrize("removal", ["DEL s", "RENAME s other", "SET s text"])
def test_a_feed_outlives_its_stream(client, removal):
    feed(client, "CREATE", "s", "MATCH", "a")
    client.set("a", 1)
    assert entries(client) == ["set a 1"]
    client.execute_command(removal)
    client.set("a", 2)
    if removal.startswith("SET"):
        assert client.getdel("s") == "text"
    assert entries(client) == ["set a 2"]


def test_the_flush_events_cover_all_slots(client):
    feed(client, "CREATE", "s", "MATCH", "a")
    client.flushall()
    ranges = [entry.split()[-1].split("-") for entry in entries(client)]
    slots = [slot for first, last in ranges for slot in range(int(first), int(last) + 1)]
    assert sorted(slots) == [*range(16384)]
    assert {entry.split()[0] for entry in entries(client)} == {"flush"}


def test_the_writes_of_a_stopped_script_never_appear(client):
    feed(client, "CREATE", "s")
    script = "redis.call('SET', 'a', 'v') return #('x'):rep(2^29)"
    with pytest.raises(redis.ResponseError, match="script was stopped"):
        client.eval(script, 1, "a")
    assert entries(client) == []


def test_a_full_outbox_refuses_matching_writes_and_loses_nothing(client):
    feed(client, "CREATE", "s", "MATCH", "a", "VALUES", "MAXLEN", 1)
    client.set("s", "blocks the feed")
    replies = [client.pipeline(False).set("a", bytes(4 << 20)).execute(False)[0] for _ in range(24)]
    assert "BUSY" in str(replies[-1])
    with pytest.raises(redis.ResponseError, match="BUSY"):
        client.eval("redis.call('SET', 'a', 1)", 0)
    assert client.set("b", 1)
    client.delete("s")
    assert int(entries(client)[0].split()[2]) == replies.count(True)
    assert client.set("a", 1)


def test_evictions_appear_and_spare_the_stream(client):
    feed(client, "CREATE", "s", "EVENTS", "e")
    client.mset({f"k{number}": bytes(1000) for number in range(50)})
    client.config_set("maxmemory-policy", "allkeys-random", "maxmemory", 1)
    try:
        wait_for(lambda: client.xlen("s") == 50, "all keys are evicted")
    finally:
        client.config_set("maxmemory-policy", "noeviction", "maxmemory", 0)
    assert client.keys() == ["s"]


@pytest.mark.parametrize(
    ("rules", "is_allowed"),
    [
        ("+@all ~s %R~app:*", True),
        ("+@all ~s ~app:1", False),
        ("+@all ~s %W~app:*", False),
        ("+@all ~app:*", False),
        ("+@all -@admin ~*", False),
    ],
)
def test_creating_needs_admin_rights_and_read_access(node, client, rules, is_allowed):
    client.execute_command(f"ACL SETUSER u reset on >p {rules}")
    with redis.Redis(HOST, node[1].client_port, username="u", password="p") as user:
        (reply,) = feed(user.pipeline(False), "CREATE", "s", "MATCH", "app:1*").execute(False)
    assert isinstance(reply, redis.exceptions.NoPermissionError) != is_allowed
    assert len(feeds(client)) == is_allowed


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("s MAXLEN 5", "other options"),
        ("text", "WRONGTYPE"),
        ("t MAXLEN 0", "positive"),
        ("t EVENTS ?", "event class"),
        ("t MATCH", "syntax"),
    ],
)
def test_wrong_definitions_are_refused(client, options, error):
    client.set("text", 1)
    assert feed(client, "CREATE", "s") == feed(client, "CREATE", "s") == "OK"
    with pytest.raises(redis.ResponseError, match=error):
        feed(client, "CREATE", *options.split())


def test_a_restored_feed_that_missed_nothing_continues_its_sequence(node, client, tmp_path):
    client.set("lasting", 1, ex=3600)
    feed(client, "CREATE", "s", "VALUES")
    client.set("a", 1)
    cli(node, "backup", str(tmp_path / "backup"))
    feed(client, "DROP", "s")
    client.flushall()
    cli(node, "restore", str(tmp_path / "backup"))
    client.set("a", 2)
    assert entries(client) == ["set a 1 1", "set a 2 2"]


@pytest.mark.parametrize("line", ["SET short 1 EX 59", "HSETEX short EX 59 FIELDS 1 f 1"])
def test_a_restored_feed_reports_that_it_may_have_missed_expirations(node, client, tmp_path, line):
    client.execute_command(*line.split())
    feed(client, "CREATE", "s", "MATCH", "a*", "VALUES", "MAXBYTES", 1 << 20, "NOEVICT")
    client.set("a", 1)
    cli(node, "backup", str(tmp_path / "backup"))
    client.set("a", "lost")
    assert len(entries(client)) == 2
    last_id = client.xrevrange("s", count=1)[0][0]
    feed(client, "DROP", "s")
    client.flushall()
    cli(node, "restore", str(tmp_path / "backup"))
    client.set("a", 2)
    found, reset = entries(client), int(client.xrange("s", f"({last_id}")[0][1]["sequence"])
    assert found == ["set a 1 1", f"reset  {reset}", f"set a {reset + 1} 2"]
    assert reset > 3
    assert (feeds(client)[0]["maxbytes"], feeds(client)[0]["noevict"]) == (1 << 20, 1)


def test_a_restore_reports_no_reset_before_the_feed_runs(node, client, tmp_path):
    client.set("short", 1, ex=59)
    feed(client, "CREATE", "s")
    cli(node, "backup", str(tmp_path / "backup"))
    feed(client, "DROP", "s")
    client.flushall()
    client.config_resetstat()
    with ThreadPoolExecutor() as pool:
        restoring = pool.submit(cli, node, "restore", str(tmp_path / "backup"))
        client.xread({"s": 0}, block=120_000)
        assert [each["stream"] for each in feeds(client)] == ["s"]
        client.set("a", 1)
        restoring.result()
    assert [entry.split()[0] for entry in entries(client)] == ["reset", "set"]
    assert "cmdstat_xadd" not in client.info("commandstats")  # which would be a separate step


def test_a_restore_does_not_overwrite_the_stream_of_a_running_feed(node, client, tmp_path):
    feed(client, "CREATE", "s", "MATCH", "a*")
    client.set("a", 1)
    entries(client)
    cli(node, "backup", str(tmp_path / "backup"))
    client.delete("a")
    entries(client)
    cli(node, "restore", "--replace", str(tmp_path / "backup"))
    assert entries(client)[:2] == ["set a 1", "del a 2"]
    assert entries(client)[-1].split()[1] == "a"


def test_a_restore_omits_the_stream_of_a_feed_with_a_ttl(node, client, tmp_path):
    backup = str(tmp_path / "backup")
    feed(client, "CREATE", "s", "TTL", 600)
    client.set("a", 1)
    entries(client)
    cli(node, "backup", backup)
    feed(client, "DROP", "s")
    client.flushall()
    cli(node, "restore", backup)
    assert client.keys() == ["a"]
    cli(node, "restore", "--continue", "--match", "s", backup)
    assert entries(client) == ["set a 1"]
    cli(node, "backup", "drill", backup)


def test_maxbytes_keeps_the_newest_entries(client):
    feed(client, "CREATE", "s", "VALUES", "MAXBYTES", 100_000)
    for _ in range(40):
        client.set("a", "v" * 10_000)
    entries(client)
    wait_for(lambda: client.xlen("s") < 10, "the stream is trimmed")
    sequences = [int(entry.split()[2]) for entry in entries(client)]
    assert sequences in ([*range(32, 41)], [*range(33, 41)])
    client.set("a", "v" * 200_000)
    wait_for(lambda: client.xlen("s") == 1, "only the newest entry is left")


@pytest.mark.parametrize(
    ("policy", "options"),
    [
        ("allkeys-lru", ()),
        pytest.param("noeviction", (), marks=pytest.mark.long),
        pytest.param("allkeys-lru", ("TTL", 99), marks=pytest.mark.long),
    ],
)
def test_a_feed_is_trimmed_before_keys_are_evicted_or_refused(client, policy, options):
    keys, value = [f"k{number}" for number in range(50)], "v" * 100_000
    client.mset(dict.fromkeys(keys, value))
    client.config_set("maxmemory-policy", policy, "maxmemory", 32 << 20)
    try:
        feed(client, "CREATE", "s", "VALUES", *options)
        for key in 8 * keys:
            assert client.set(key, value)
        assert client.exists(*keys) == len(keys)
        assert int(entries(client)[-1].split()[2]) == 8 * len(keys)
        assert 20 < client.xlen("s") < 300
    finally:
        client.config_set("maxmemory-policy", "noeviction", "maxmemory", 0)


@pytest.mark.parametrize(
    "policy", ["allkeys-lru", pytest.param("noeviction", marks=pytest.mark.long)]
)
def test_a_feed_gives_way_to_a_write_that_reaches_the_limit_at_once(client, policy):
    value = "v" * 100_000
    client.config_set("maxmemory-policy", policy, "maxmemory", 32 << 20)
    try:
        feed(client, "CREATE", "s", "MATCH", "a", "VALUES")
        for _ in range(300):
            client.set("a", value)
        # The faster the writes were, the earlier the stream was trimmed.
        wait_for(lambda: client.set("a", value) and client.xlen("s") >= 270, "it is nearly full")
        wait_for(lambda: not feeds(client)[0]["pending"], "all is delivered")
        keys = [f"k{number}" for number in range(140)]
        client.mset(dict.fromkeys(keys, value))
        # 90% of the limit hold 301 values, and one is that of `a`.
        wait_for(lambda: client.set("b", 1) and client.xlen("s") <= 160, "it is trimmed")
        assert client.exists(*keys) == len(keys)
    finally:
        client.config_set("maxmemory-policy", "noeviction", "maxmemory", 0)


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
def test_a_feed_with_noevict_loses_no_entry_at_the_memory_limit(client, policy):
    def is_accepted():
        try:
            return client.set("a", "v" * 100_000)
        except redis.ResponseError:
            return False

    feed(client, "CREATE", "s", "VALUES")
    client.set("a", "first")
    feed(client, "CREATE", "s", "VALUES", "NOEVICT")
    with pytest.raises(redis.ResponseError, match="other options"):
        feed(client, "CREATE", "s", "VALUES")
    client.config_set("maxmemory-policy", policy, "maxmemory", 32 << 20)
    try:
        count = sum(1 for _ in takewhile(lambda _: is_accepted(), range(1000)))
        assert count < 1000
        sequences = [int(entry.split()[2]) for entry in entries(client)]
        assert sequences == [*range(1, len(sequences) + 1)]
        assert len(sequences) > count
        client.xtrim("s", 0, approximate=False)
        wait_for(is_accepted, "the consumer has made space")
    finally:
        client.config_set("maxmemory-policy", "noeviction", "maxmemory", 0)


def test_a_blocked_feed_stops_its_writes_before_it_takes_the_memory_of_keys(client):
    keys = [f"k{number}" for number in range(6)]

    def is_refused(key):
        try:
            return not client.set(key, "v" * 100_000)
        except redis.ResponseError as error:
            return str(error).startswith("BUSY Too many changes")

    client.config_set("maxmemory", 32 << 20)
    try:
        feed(client, "CREATE", "s", "MATCH", "k*", "VALUES")
        client.set("s", "no stream")
        wait_for(lambda: time.sleep(0.05) or all([*map(is_refused, keys)]), "writes are refused")
        assert feeds(client)[0]["pending"] < 160
        assert client.set("other", "v" * 100_000)
        client.delete("s")
        wait_for(lambda: not any(map(is_refused, keys)), "writes are accepted")
        assert entries(client)
    finally:
        client.config_set("maxmemory", 0)


def test_a_transaction_with_a_script_that_reads_the_stream_appends_before_it_returns(client):
    feed(client, "CREATE", "s")
    for count in range(20):
        block = client.pipeline().set("{s}a", 1).xlen("s")
        block.eval("return redis.call('XLEN', KEYS[1])", 1, "s")
        assert (block.execute(), client.xlen("s")) == ([True, count, count], count + 1)


@pytest.mark.timeout(300)
def test_consumers_miss_nothing_through_kills_and_resharding(tmp_path):
    with running_cluster(tmp_path, groups=1) as cluster, ThreadPoolExecutor() as pool:
        mirror = FeedMirror([(HOST, node.client_port) for node in cluster], 1)
        running = pool.submit(asyncio.run, mirror.run())
        try:
            for groups in (4, 1):
                least = mirror.sequence + 200
                wait_for(lambda least=least: mirror.sequence > least, "changes arrive")
                spared = cluster.leader_of(1) % 3 + 1
                victims = [node for node in cluster if node.node != spared]
                reshard(cluster, connect(cluster[spared].client_port), groups, victims, bool)
        finally:
            mirror.is_over = True
            running.result()


def test_watch_continues_after_a_failover_and_drops_its_feed(tmp_path):
    with running_cluster(tmp_path, groups=1) as cluster:
        leader = cluster[cluster.leader_of(1)]
        client = connect(cluster[leader.node % 3 + 1].client_port)
        endpoints = f"{leader.endpoint},{cluster.endpoints}"
        command = [sys.executable, "-m", "rafter_kv.cli", "--endpoints", endpoints, "watch", "a*"]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        with (
            subprocess.Popen(command, **pipes) as text,
            subprocess.Popen([*command, "-o", "json"], **pipes) as objects,
        ):
            try:
                assert all("Watching" in each.stdout.readline() for each in (text, objects))
                client.set("a", "two\nlines")
                leader.kill()
                wait_for(
                    lambda: client.pipeline(False).delete("a").execute(False)[0] in (0, 1), "DEL"
                )
                assert [text.stdout.readline() for _ in "12"] == [
                    "set\ta\ttwo\\nlines\n",
                    "del\ta\n",
                ]
                assert [json.loads(objects.stdout.readline()) for _ in "12"] == [
                    {"event": "set", "key": "a", "value": "two\nlines", "sequence": 1},
                    {"event": "del", "key": "a", "sequence": 2},
                ]
            finally:
                text.terminate()
                objects.terminate()
        assert (feed(client, "LIST"), client.dbsize(), text.returncode) == ([], 0, 0)
