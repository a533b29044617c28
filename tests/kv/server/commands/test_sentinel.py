"""The replies of SENTINEL for a given view."""

from typing import Any

from msgspec.structs import replace

from rafter_kv.results import NO_ARRAY
from rafter_kv.server.commands.sentinel import is_unanswerable, sentinel_reply
from rafter_kv.server.front_end.discovery.sentinel_view import SentinelView
from tests.kv.fake_front_end import SENTINEL_VIEW


def ask(line: bytes, view: SentinelView = SENTINEL_VIEW, *, is_dedicated: bool = False) -> Any:
    return sentinel_reply(view, [b"SENTINEL", *line.split()], is_dedicated=is_dedicated)


def test_only_the_configured_name_has_a_master() -> None:
    assert ask(b"get-master-addr-by-name mymaster") == [b"one", b"7379"]
    assert ask(b"get-master-addr-by-name other") == [NO_ARRAY]
    assert ask(b"masters") == [ask(b"master mymaster")]
    assert ask(b"replicas other") == "-ERR No such master with that name"


def test_a_node_that_is_cut_off_sends_clients_to_the_next_sentinel() -> None:
    view = replace(SENTINEL_VIEW, is_down=True, others=())
    assert is_unanswerable(view, b"sentinel get-master-addr-by-name mymaster".split())
    assert b"s_down" in ask(b"masters", view)[0][b"flags"]
    assert ask(b"ckquorum mymaster", view).startswith("-NOQUORUM 1 ")
    assert ask(b"ckquorum mymaster").startswith("+OK 3 ")


def test_sentinels_are_listed_with_the_kind_of_port_that_was_asked() -> None:
    assert [each[b"port"] for each in ask(b"sentinels mymaster")] == [b"7479", b"7579"]
    assert [each[b"port"] for each in ask(b"sentinels mymaster", is_dedicated=True)] == [b"26379"]
