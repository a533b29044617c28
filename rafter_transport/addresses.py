"""Addresses as operators write them: `host:port`, with brackets around an IPv6 host."""

from __future__ import annotations

from urllib.parse import urlsplit

PORT_MAX = 65535
HOST_PORT_FORM = "host:port, for example 127.0.0.1:7379 or [::1]:7379"


class AddressError(ValueError):
    """A malformed address. The message gives the cause."""


def parse_address(text: str, what: str) -> tuple[str, int]:
    """Split `host:port` into its parts, as `split_address` does.

    `what` is the name of the setting. An error names it, the value and what is allowed, so that the
    operator knows which line to correct. Raises AddressError.
    """
    try:
        return split_address(text)
    except AddressError as error:
        raise AddressError(f"{what} = {text!r}: {error}; allowed: {HOST_PORT_FORM}") from None


def split_address(text: str, default_port: int | None = None) -> tuple[str, int]:
    """Split `host:port` into its parts; `[::1]:7379` for IPv6, port 0 to let the system choose.

    The port may be left out if there is a `default_port`. The host is returned as it is written,
    and not resolved: a name is looked up at each connect. Raises AddressError with the reason
    alone, for callers that name the setting themselves.
    """
    try:
        parts = urlsplit(f"//{text}")
        name, port = parts.hostname, parts.port
    except ValueError as error:
        raise AddressError(str(error)) from None
    if not name:
        raise AddressError("the host is missing")
    written = text if port is None else text.rpartition(":")[0]
    host = written.strip("[]")  # `hostname` is in lower case, and nodes compare their addresses
    # A URL may also have a user, a path or white space.
    if host.lower() != name.lower() or parts.netloc != text or not _is_host(host, written):
        raise AddressError("it is not a host with a port")
    if port is None:
        port = default_port
    if port is None:
        raise AddressError("the port is missing")
    return host, port


def format_address(host: str, port: int) -> str:
    """Write an address so that `parse_address` reads it back."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _is_host(host: str, written: str) -> bool:
    return host.isprintable() and " " not in host and format_address(host, 0) == f"{written}:0"
