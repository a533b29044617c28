from tests.kv.cli.conftest import cluster

__all__ = ["cluster"]
