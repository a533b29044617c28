from collections.abc import Iterator

import pytest

from rafter_kv.compilation import is_compiled
from rafter_kv.server.front_end.front_end import ClientLimits
from rafter_kv.server.front_end.monitoring.greeting_info import FRESH_PER_SECOND, GreetingInfo
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient, request


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving(FakeFrontEnd(limits=ClientLimits(value_bytes_max=1234567))) as running:
        yield running


@pytest.fixture
def client(server: FakeServer) -> Iterator[RawClient]:
    with RawClient(server.port) as connected:
        yield connected


def sections(reply: bytes) -> dict[str, dict[str, str]]:
    found: dict[str, dict[str, str]] = {}
    _, _, text = reply.partition(b"\r\n")
    for line in text.decode().split("\r\n"):
        if line.startswith("# "):
            fields = found.setdefault(line[2:], {})
        elif line:
            name, _, value = line.partition(":")
            fields[name] = value
    return found


def test_info_has_the_fields_that_clients_and_exporters_read(
    server: FakeServer, client: RawClient
) -> None:
    found = sections(client.command(b"INFO"))
    flat = {name: value for fields in found.values() for name, value in fields.items()}
    assert flat["redis_version"] == "7.4.0"
    assert flat["rafter_compiled"] == str(int(is_compiled()))
    assert flat["tcp_port"] == str(server.port)
    assert flat["connected_clients"] == "1"
    assert int(flat["total_commands_processed"]) == 1
    wanted = {"arch_bits", "cluster_enabled", "redis_mode", "loading", "role", "db0", "maxmemory"}
    wanted |= {"connected_slaves", "blocked_clients", "used_memory", "total_connections_received"}
    assert wanted | {"process_id", "uptime_in_seconds"} <= flat.keys()
    assert found["Raft"] == {"raft_groups": "4"}


def test_info_takes_several_sections_in_any_case(client: RawClient) -> None:
    assert list(sections(client.command(b"INFO", b"RAFT", b"server"))) == ["Server", "Raft"]
    assert sections(client.command(b"INFO", b"all")).keys() == (
        sections(client.command(b"INFO", b"everything")).keys()
    )
    assert client.command(b"INFO", b"nosuch") == b"$0\r\n\r\n"


def test_a_percent_sign_in_a_field_is_shown_as_it_is(server: FakeServer, client: RawClient) -> None:
    fields = {"errorstat_%s%": "count=%d"}
    server.front_end.server_info = lambda *_, **__: {"Errorstats": fields}  # type: ignore[method-assign]
    assert sections(client.command(b"INFO", b"errorstats")) == {"Errorstats": fields}


def test_info_is_a_verbatim_string_in_resp3(client: RawClient) -> None:
    client.command(b"HELLO", b"3")
    assert client.command(b"INFO", b"cluster") == (
        b"=34\r\ntxt:# Cluster\r\ncluster_enabled:1\r\n\r\n"
    )


def test_debug_is_refused(client: RawClient) -> None:
    assert client.command(b"DEBUG", b"SLEEP", b"1") == b"-ERR DEBUG command not allowed.\r\n"


def test_time_is_seconds_and_microseconds(client: RawClient) -> None:
    lines = client.command(b"TIME").split(b"\r\n")
    assert lines[0] == b"*2"
    assert int(lines[2]) > 1_700_000_000
    assert 0 <= int(lines[4]) < 1_000_000


def test_replace_asks_for_a_node_and_answers_when_that_is_decided(client: RawClient) -> None:
    client.send(request(b"RAFTER.REPLACE", b"2") + request(b"PING"))
    assert client.reply() == b"+OK\r\n"
    assert client.reply() == b"+PONG\r\n"
    assert client.command(b"rafter.replace", b"9").startswith(b"-ERR node 9 is not in")


def test_replace_may_name_the_incarnation_that_is_lost(client: RawClient) -> None:
    assert client.command(b"RAFTER.REPLACE", b"2", b"00000000000000aB") == b"+OK\r\n"
    gone = client.command(b"RAFTER.REPLACE", b"2", b"00000000000000ac")
    assert gone == b"-ERR node 2 does not have incarnation 00000000000000ac any more\r\n"
    for wrong in (b"", b"ab", b"0x000000000000ab", b"00000000000000ab0"):
        reply = client.command(b"RAFTER.REPLACE", b"2", wrong)
        assert reply.startswith(b"-ERR an incarnation has 16 hexadecimal digits")
    too_many = client.command(b"RAFTER.REPLACE", b"2", b"00000000000000ab", b"1")
    assert too_many == b"-ERR wrong number of arguments for 'rafter.replace' command\r\n"


@pytest.mark.parametrize("number", [b"", b"x", b"-1", b"1.5", b"123456", b"\xb2"])
def test_an_invalid_node_id_is_refused_locally(client: RawClient, number: bytes) -> None:
    reply = client.command(b"RAFTER.REPLACE", number)
    assert reply == b"-ERR the id of a node is a number from 1 to 65535\r\n"


def test_lead_answers_once_the_node_leads_the_group(client: RawClient) -> None:
    client.send(request(b"RAFTER.LEAD", b"1", b"2") + request(b"PING"))
    assert client.reply() == b"+OK\r\n"
    assert client.reply() == b"+PONG\r\n"
    assert client.command(b"rafter.lead", b"1", b"9").startswith(b"-ERR node 9 has no replica")
    for wrong in ((b"x", b"1"), (b"1", b""), (b"-1", b"1"), (b"1", b"123456")):
        assert client.command(b"RAFTER.LEAD", *wrong).startswith(b"-ERR a group and a node are")


def test_there_are_no_modules_and_lolwut_tells_the_version(client: RawClient) -> None:
    assert b"$6\r\nReJSON\r\n$3\r\nver\r\n:20800\r\n" in client.command(b"MODULE", b"LIST")
    assert b"Redis ver. 7.4.0, rafter ver. " in client.command(b"LOLWUT", b"VERSION", b"5")


def test_only_a_crowd_of_greetings_shares_a_reply_and_only_briefly() -> None:
    greetings = GreetingInfo()
    for _ in range(FRESH_PER_SECOND):
        assert not greetings.shared(5.0)
        greetings.keep(b"text", 5.0)
    assert [greetings.shared(5.09), greetings.shared(5.11)] == [b"text", b""]
    greetings.keep(b"text", 5.99)
    assert not greetings.shared(6.0)


def test_only_the_first_bare_info_of_a_connection_is_a_greeting() -> None:
    front_end, far_future = FakeFrontEnd(), 1e12
    greetings = front_end.clients.greeting_info[False]
    for _ in range(FRESH_PER_SECOND):
        greetings.shared(far_future)
    greetings.keep(b"shared", far_future)
    with serving(front_end) as server, RawClient(server.port) as one, RawClient(server.port) as two:
        assert one.command(b"INFO") == b"$6\r\nshared\r\n"
        assert "Server" in sections(one.command(b"INFO"))
        assert "Server" in sections(two.command(b"INFO", b"default"))
