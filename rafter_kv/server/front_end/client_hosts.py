"""The hosts of clients, as far as they mean something on other machines."""

from ipaddress import ip_address


def is_own_host(host: str) -> bool:
    """Return whether the host of a client is loopback or a Unix socket, as on any machine."""
    try:
        return ip_address(host.strip("[]").removeprefix("::ffff:")).is_loopback
    except ValueError:
        return True


def seen_from_outside(host: str, outside: str) -> str:
    """Return the host of a client of a process that other machines know as `outside`."""
    if not is_own_host(host):
        return host
    return f"[{outside}]" if ":" in outside else outside
