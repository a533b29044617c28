"""The version of rafter, and the platforms that it supports."""

import sys

VERSION = "0.4.0"


def require_supported_platform() -> None:
    """Raise ImportError unless this is 64-bit CPython on Linux."""
    found = sys.maxsize.bit_length() + 1, sys.implementation.name, sys.platform
    if found != (64, "cpython", "linux"):
        raise ImportError(
            "rafter needs 64-bit CPython on Linux, and this is {}-bit {} on {}. "
            "Use the container image, a virtual machine or WSL 2.".format(*found)
        )
