"""Addresses as operators write them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_transport import AddressError, format_address, parse_address

NO_ADDRESSES = [
    "host:",
    "a b:1",
    "a\nb:1",
    "a:1\n",
    "bob@a:1",
    "a:1/",
    "a:1?b",
    "a:1#b",
    "http://a:1",
]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("127.0.0.1:7379", ("127.0.0.1", 7379)),
        ("db-1.example.org:0", ("db-1.example.org", 0)),
        ("DB-1.Example.org:1", ("DB-1.Example.org", 1)),
        ("[FE80::A%Eth0]:1", ("FE80::A%Eth0", 1)),
        ("[::1]:65535", ("::1", 65535)),
        ("[fe80::1%eth0]:1", ("fe80::1%eth0", 1)),
    ],
)
def test_host_and_port_are_split_and_written_back(text: str, expected: tuple[str, int]) -> None:
    assert parse_address(text, "peer.listen") == expected
    assert format_address(*expected) == text


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "the host is missing"),
        ("7379", "the port is missing"),
        ("[::1]", "the port is missing"),
        (":7379", "the host is missing"),
        ("host:65536", "out of range"),
        ("host:-1", "Port"),
        ("host:x", "'x'"),
        ("host:\u0663", "'\u0663'"),
        ("::1:7379", "':1:7379'"),
        ("[::1:7379", "IPv6"),
        ("a]b:1", "IPv6"),
        *[(text, "not a host with a port") for text in NO_ADDRESSES],
        # The reasons for these depend on the version of Python.
        *[(text, "") for text in ("[host]:1", "[1.2.3.4]:1", "[::1]x:1", "host:" + "9" * 5000)],
    ],
)
def test_the_error_names_the_setting_the_value_and_what_is_allowed(text: str, reason: str) -> None:
    with pytest.raises(AddressError) as caught:
        parse_address(text, "peer.listen")
    allowed = "host:port, for example 127.0.0.1:7379 or [::1]:7379"
    message = str(caught.value)
    assert message.startswith(f"peer.listen = {text!r}: ")
    assert message.endswith(f"; allowed: {allowed}")
    assert reason in message.removeprefix(f"peer.listen = {text!r}: ").removesuffix(allowed)


@given(st.text(max_size=40))
def test_any_text_gives_an_address_or_an_address_error(text: str) -> None:
    try:
        host, port = parse_address(text, "x")
    except AddressError:
        return
    assert host
    assert 0 <= port <= 65535
