"""Find the programs that `make servers` installs from conda-forge."""

import shutil
from pathlib import Path

import pytest

CURRENT_SERVERS = ("redis-server", "valkey-server")
_CONDA = Path(__file__).parents[2] / "build" / "conda"
_PACKAGES = {"weed": "seaweedfs", "helm": "kubernetes-helm"}


def find_tool(name: str) -> str | None:
    """Return the path of `weed`, `helm`, or a program of current Redis or Valkey, or None.

    Redis and Valkey on the PATH do not count: their versions may be old.
    """
    if name in _PACKAGES:
        return shutil.which(name, path=_CONDA / _PACKAGES[name] / "bin") or shutil.which(name)
    return shutil.which(name, path=_CONDA / name.partition("-")[0] / "bin")


def need_tool(name: str) -> str:
    """Return what `find_tool` does; skip the test if the program is missing."""
    return find_tool(name) or pytest.skip(f"current {name} is not installed: make servers")


def need(program: str) -> str:
    """Return the path of a program; skip the test where it is not installed."""
    path = shutil.which(program)
    if path is None:
        pytest.skip(f"{program} is not installed")
    return path
