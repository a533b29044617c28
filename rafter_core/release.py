"""The version of rafter, and the platforms that it supports."""

import sys

VERSION = "0.9.0"


def require_supported_platform() -> None:
    """Raise ImportError unless this is 64-bit CPython on a POSIX system."""
    found = sys.maxsize.bit_length() + 1, sys.implementation.name, sys.platform
    if found[:2] != (64, "cpython") or sys.platform in ("win32", "emscripten", "wasi"):
        raise ImportError(
            "rafter needs 64-bit CPython on Linux or macOS, and this is {}-bit {} on {}. "
            "Use the container image, a virtual machine or WSL 2.".format(*found)
        )
