from tests.kv.tools.archive.conftest import bench
from tests.kv.tools.cli.conftest import cluster

__all__ = ["bench", "cluster"]
