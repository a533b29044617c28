"""Where the servers are: a list of endpoints, or a URL, `redis://user:password@host:port,…`."""

from __future__ import annotations

import os
from typing import Final, NamedTuple
from urllib.parse import unquote_to_bytes

from rafter_kv.client.connection import Endpoint, EndpointError, parse_endpoints
from rafter_kv.terminal.inputs import hide_argument

_SCHEMES: Final = {"redis": False, "rediss": True}
"""Whether connections are encrypted."""


class Servers(NamedTuple):
    """The endpoints and the other parts of a URL."""

    endpoints: list[Endpoint]
    password: bytes | None = None
    tls: bool = False
    user: bytes | None = None


def parse_servers(text: str) -> Servers:
    """Read `host:port,…`, or a URL around it; the password in it is hidden from the command line.

    The path of a URL is `/0`, or left out. Raises EndpointError, whose text never has the password.
    """
    scheme, separator, rest = text.strip().partition("://")
    if not separator:
        return Servers(parse_endpoints(text))
    if scheme not in _SCHEMES:
        raise EndpointError("a URL begins with redis:// or, with TLS, rediss://")
    # Not `urlsplit`, which would end a password at a raw `/`, `?` or `#`.
    credentials, _, address = rest.rpartition("@")
    user_text, _, password = credentials.partition(":")
    user = unquote_to_bytes(user_text) or None
    endpoints = parse_endpoints(address.removesuffix("/0").removesuffix("/"))
    if not password:
        return Servers(endpoints, None, _SCHEMES[scheme], user)
    hide_argument(os.fsencode(password))
    return Servers(endpoints, unquote_to_bytes(password), _SCHEMES[scheme], user)
