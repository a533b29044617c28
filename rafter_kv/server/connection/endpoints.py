"""The socket details in CLIENT LIST."""

import asyncio


def file_number(transport: asyncio.Transport) -> int:
    """Return the file descriptor, or -1 if there is none."""
    sock = transport.get_extra_info("socket")
    return -1 if sock is None else int(sock.fileno())


def address(name: object) -> str:
    """Return a socket's name as text."""
    if isinstance(name, tuple) and len(name) >= 2:
        host, port = name[0], name[1]
        return f"[{host}]:{port}" if ":" in str(host) else f"{host}:{port}"
    return f"{name}:0" if name else ""  # a Unix socket
