from tests.kv.tools.cli.conftest import cluster

__all__ = ["cluster"]
