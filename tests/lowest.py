"""`make test-lowest` installs what this prints: every dependency at its lower bound.

Of the developers' tools there are those that the tests import, at their lower bounds as well.
"""

from __future__ import annotations

import re
import sys
import tomllib
from pathlib import Path
from typing import Any

PROJECT = Path(__file__).parents[1] / "pyproject.toml"
OF_TESTS = {
    "hypothesis",
    "jsonpath-rfc9535",
    "pytest",
    "pytest-timeout",
    "pytest-xdist",
    "pyyaml",
    "redis",
    "trustme",
}
BOUNDED = re.compile(r"([a-z][a-z0-9-]*)>=([0-9.]+)(,<[0-9.]+)?")


def lowest(project: dict[str, Any]) -> list[str]:
    """Return requirements of exactly the lower bounds. Raises ValueError where one has none."""
    extras = project["optional-dependencies"]
    tools = extras["dev"]
    named = [tool for tool in tools if re.split(r"[^a-z0-9-]", tool)[0] in OF_TESTS]
    pinned = []
    for requirement in project["dependencies"] + extras["server"] + extras["s3"] + named:
        bounded = BOUNDED.fullmatch(requirement.partition(";")[0])  # tests run where markers hold
        if bounded is None:
            raise ValueError(f"{requirement!r}: write NAME>=VERSION, the lowest that works")
        pinned.append(f"{bounded[1]}=={bounded[2]}")
    return pinned


if __name__ == "__main__":
    project = tomllib.loads(PROJECT.read_text(encoding="utf-8"))["project"]
    sys.stdout.write(" ".join(lowest(project)) + "\n")
