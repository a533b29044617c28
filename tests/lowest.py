"""`make test-lowest` installs what this prints: every dependency at its lower bound.

That includes the tools of the extra `test`.
With `--sample` it prints the tests of `make test-lowest-sample` instead.
"""

from __future__ import annotations

import re
import sys
import tomllib
from pathlib import Path
from typing import Any

PROJECT = Path(__file__).parents[1] / "pyproject.toml"
SAMPLE = {
    "tests/core/test_serializer.py": "hypothesis msgpack mypy-extensions",
    "tests/daemon/objects/test_exactness.py": "pytz",
    "tests/daemon/objects/test_models.py": "pydantic",
    "tests/daemon/offline_tools/test_certificates.py": "cryptography",
    "tests/daemon/supervisor/test_metrics.py": "prometheus-client",
    "tests/daemon/test_admin_messages.py": "msgspec",
    "tests/deploy/test_chart.py": "pyyaml",
    "tests/kv/client/test_connection.py": "hiredis",
    "tests/kv/data/json/test_paths.py": "jsonpath-rfc9535",
    "tests/kv/data/lua_runtime/test_internals.py": "lupa",
    "tests/kv/data/lua_runtime/test_runtime.py": "lupa",
    "tests/kv/data/rdb/test_checksum.py": "anycrc",
    "tests/kv/data/rdb/test_compression.py": "python-neo-lzf",
    "tests/kv/data/search/evaluation/test_answers.py": "numpy pyroaring",
    "tests/kv/data/search/indexing/test_extraction.py": "pystemmer",
    "tests/kv/data/search/indexing/test_vectors.py": "numpy",
    "tests/kv/data/state/test_key_usage.py": "librt",
    "tests/kv/server/script_effects/test_fiber.py": "greenlet",
    "tests/kv/server/test_clients.py": "redis",
    "tests/kv/tools/backup/test_backup_file.py": "isal xxhash",
    "tests/kv/tools/backup/test_s3_bucket.py": "boto3",
    "tests/kv/tools/cli/test_status.py": "click rich",
    "tests/transport/test_tls.py": "trustme uvloop",
}
"""Test files, and the packages for which each was chosen."""
BOUNDED = re.compile(r"([a-z][a-z0-9-]*)>=([0-9.]+)(,<[0-9.]+)?")


def lowest(project: dict[str, Any]) -> list[str]:
    """Return requirements of exactly the lower bounds. Raises ValueError where one has none.

    The bound of an extra replaces that of the library.
    """
    extras = project["optional-dependencies"]
    named = [tool for tool in extras["test"] if not tool.startswith("rafter[")]
    pinned = {}
    for requirement in project["dependencies"] + extras["server"] + extras["s3"] + named:
        bounded = BOUNDED.fullmatch(requirement.partition(";")[0])  # tests run where markers hold
        if bounded is None:
            raise ValueError(f"{requirement!r}: write NAME>=VERSION, the lowest that works")
        pinned[bounded[1]] = bounded[2]
    return [f"{name}=={version}" for name, version in pinned.items()]


if __name__ == "__main__":
    project = tomllib.loads(PROJECT.read_text(encoding="utf-8"))["project"]
    words = [*SAMPLE] if sys.argv[1:] == ["--sample"] else lowest(project)
    sys.stdout.write(" ".join(words) + "\n")
