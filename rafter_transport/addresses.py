"""Addresses as operators write them: `host:port`, with brackets around an IPv6 host."""

from __future__ import annotations

import ipaddress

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


def split_address(text: str) -> tuple[str, int]:
    """Split `host:port` into its parts; `[::1]:7379` for IPv6, port 0 to let the system choose.

    The host is not resolved: a name is looked up at each connect. Raises AddressError with the
    reason alone, for callers that name the setting themselves.
    """
    host, separator, port_text = text.rpartition(":")
    if not separator:
        raise AddressError("the port is missing")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
        if not _is_ipv6(host):
            raise AddressError(f"[{host}] is not an IPv6 address")
    elif ":" in host:
        raise AddressError("an IPv6 address needs brackets around it")
    elif not host:
        raise AddressError("the host is missing")
    elif not host.isprintable() or any(each.isspace() or each in "[]" for each in host):
        raise AddressError(f"{host!r} is neither an IP address nor a host name")
    # str.isdecimal() alone accepts the digits of every script.
    if not (port_text.isascii() and port_text.isdecimal() and _is_port(port_text)):
        raise AddressError(f"{port_text!r} is not a port")
    return host, int(port_text)


def format_address(host: str, port: int) -> str:
    """Write an address so that `parse_address` reads it back."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _is_ipv6(host: str) -> bool:
    try:
        ipaddress.IPv6Address(host)
    except ValueError:
        return False
    return True


def _is_port(digits: str) -> bool:
    # int() refuses thousands of digits with an error of its own.
    return len(digits.lstrip("0")) <= len(str(PORT_MAX)) and int(digits) <= PORT_MAX
