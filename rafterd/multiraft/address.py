"""Addresses in the configuration: `host:port`, and `id@host:port` for a node."""

from __future__ import annotations

import functools
import ipaddress
import re
from typing import NamedTuple

from rafter_transport.addresses import HOST_PORT_FORM, PORT_MAX, format_address, split_address

ADDRESS_FORM = f"{HOST_PORT_FORM}, with a port from 1 to {PORT_MAX}"
MEMBER_FORM = "id@host:port, for example 1@127.0.0.1:17379"

_CACHED_MAX = 1024
"""A configuration parses its addresses at each use, as for each reply to INFO."""
_HOST_NAME = re.compile(
    r"(?=.{1,253}$)[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?(\.[A-Za-z0-9_-]+)*\.?$"
)


class Address(NamedTuple):
    """A host, which is a name or an IP address without brackets, and a port."""

    host: str
    port: int

    def __str__(self) -> str:
        return format_address(self.host, self.port)

    @classmethod
    @functools.lru_cache(maxsize=_CACHED_MAX)
    def parse(cls, text: str) -> Address:
        """Parse `host:port` for a configuration. Raises ValueError, which says what is wrong.

        This is stricter than `split_address`: it rejects port 0 and mistyped IP addresses.
        """
        host, port = split_address(text)
        if _literal(host) is None and (_looks_numeric(host) or not _HOST_NAME.match(host)):
            raise ValueError(f"{host!r} is neither an IP address nor a host name")
        if port == 0:
            raise ValueError("'0' is not a port")
        return cls(host, port)

    @property
    def is_loopback(self) -> bool:
        """Whether only this machine can reach the host. Of all names only localhost counts."""
        literal = _literal(self.host)
        return literal.is_loopback if literal else self.host.lower() == "localhost"

    @property
    def is_external(self) -> bool:
        """Whether the host is an IP address outside loopback. Names are never external."""
        return _literal(self.host) is not None and not self.is_loopback

    @property
    def is_wildcard(self) -> bool:
        """Whether the host stands for all addresses of the machine, as 0.0.0.0 does."""
        literal = _literal(self.host)
        return literal is not None and literal.is_unspecified

    def may_share_interface(self, other: Address) -> bool:
        """Whether listeners on both hosts could need the same port of the same interface."""
        if self.is_wildcard or other.is_wildcard:
            return True
        mine, theirs = _literal(self.host), _literal(other.host)
        if mine is None or theirs is None:
            return True  # a name may resolve to anything
        return mine == theirs


@functools.lru_cache(maxsize=_CACHED_MAX)
def parse_member(text: str) -> tuple[int, Address]:
    """Parse `id@host:port`, one item of `cluster.initial`. Raises ValueError like `Address.parse`.

    The result is cached, as `Config.nodes` is read each time that a leader is looked up.
    """
    id_text, separator, address_text = text.partition("@")
    if not separator:
        raise ValueError("the node id is missing")
    if not (id_text.isascii() and id_text.isdigit() and 1 <= int(id_text) <= PORT_MAX):
        raise ValueError(f"{id_text!r} is not a node id (1 to 65535)")
    return int(id_text), Address.parse(address_text)


def check_host(host: str) -> None:
    """Raise ValueError unless others can connect to the host."""
    if Address.parse(format_address(host, 1)).is_wildcard:
        raise ValueError("a wildcard address cannot be advertised")


def _looks_numeric(host: str) -> bool:
    return host.rstrip(".").rpartition(".")[2].isdigit()


@functools.lru_cache(maxsize=_CACHED_MAX)
def _literal(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(host)
    except ValueError:
        return None
