"""Chains: a blocking command and those behind it in a pipeline, within one batch.

    RAFTER.TRANSACTION count CHAIN

A chain is a small transaction that ends early, after a blocking command that finds nothing. The
commands behind that one are not executed, and get SKIPPED. Needs feature level 4.
"""

from typing import Final

from rafter_kv.data.command_spec import NO_WAIT
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.steps import TRANSACTION, transaction_end
from rafter_kv.data.state.databases import split_database
from rafter_kv.results import NO_ARRAY, Arguments, CommandError, Result

CHAIN: Final = b"CHAIN"
SKIPPED: Final = "-RAFTER.SKIPPED"


def chain_header(count: int) -> list[bytes]:
    """Return the command that precedes a chain of so many commands."""
    return [TRANSACTION, b"%d" % count, CHAIN]


def chain_end(marked: Arguments, position: int) -> int:
    """Return the position behind the chain that a command heads, or else behind that command."""
    return transaction_end(marked, position) if len(marked) == 3 else position + 1


def must_block(marked: Arguments, result: Result) -> bool:
    """Return whether a command has found nothing, and its client waits for data."""
    if not (isinstance(result, list) and result and result[0] == NO_ARRAY):
        return False
    command = split_database(marked)[1]
    spec = DATA_COMMANDS.get(command[0])
    if spec is None or spec.blocking is None:
        return False
    try:
        return spec.blocking.timeout_seconds(command) != NO_WAIT
    except CommandError:
        return False
