"""How the clients of a gateway appear at a node."""

import pytest

from rafter_kv.server.front_end.client_hosts import seen_from_outside


@pytest.mark.parametrize("host", ["127.0.0.1", "[::1]", "[::ffff:127.0.0.1]", "/run/r.sock", ""])
def test_a_client_on_the_machine_of_its_gateway_has_that_host(host: str) -> None:
    assert seen_from_outside(host, "192.0.2.1") == "192.0.2.1"
    assert seen_from_outside(host, "2001:db8::1") == "[2001:db8::1]"


@pytest.mark.parametrize("host", ["192.0.2.7", "[2001:db8::7]", "[::ffff:192.0.2.7]"])
def test_a_client_on_another_machine_keeps_its_host(host: str) -> None:
    assert seen_from_outside(host, "192.0.2.1") == host
