"""URLs as Redis clients take them; plain lists are read by `parse_endpoints`."""

import pytest

from rafter_kv.client.connection import Endpoint, EndpointError
from rafter_kv.client.url import Servers, parse_servers

HERE = [Endpoint("h", 1)]


@pytest.mark.parametrize(
    ("text", "servers"),
    [
        ("h:1", Servers(HERE)),
        ("redis://h:1", Servers(HERE)),
        ("rediss://h:1/", Servers(HERE, None, tls=True)),
        ("redis://:a%20%C3%A9@h:1/0", Servers(HERE, b"a \xc3\xa9")),
        ("redis://bob:a:b@c@h:1", Servers(HERE, b"a:b@c", user=b"bob")),
        ("redis://:a/b#c?d[@h:1/0", Servers(HERE, b"a/b#c?d[")),
        ("redis://@h:1,[::1]:2", Servers([*HERE, Endpoint("::1", 2)])),
    ],
)
def test_a_url_holds_servers_and_password(text: str, servers: Servers) -> None:
    assert parse_servers(text) == servers


@pytest.mark.parametrize(
    "text",
    ["redis://:hidden@h:x", "redis://bob:hidden@h:x", "http://:hidden@h", "redis://:hidden@"],
)
def test_no_error_message_contains_the_password(text: str) -> None:
    with pytest.raises(EndpointError) as caught:
        parse_servers(text)
    assert "hidden" not in str(caught.value)
