"""Addresses as CLIENT LIST shows them."""

from rafter_kv.server.connection.endpoints import address


def test_only_ipv6_hosts_have_brackets() -> None:
    names = [("127.0.0.1", 1), ("::1", 2, 0, 0), None]
    assert [*map(address, names)] == ["127.0.0.1:1", "[::1]:2", ""]
