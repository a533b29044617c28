"""rafter-cli. `main` is the entry point, and `cli` its click group."""

from rafter_kv.tools.cli.commands import cli, main

__all__ = ["cli", "main"]
