"""The data commands, which the state machine executes, collected from their declarations."""

from typing import Final

from rafter_kv.data.command_spec import CommandSpec, Trait
from rafter_kv.data.commands import (
    bitfields,
    bitmaps,
    blocking,
    conditional,
    counters,
    dump,
    event_scope,
    evict,
    expiry,
    feeds,
    field_expiry,
    geo,
    hashes,
    hyperloglog,
    images,
    inspection,
    json_containers,
    json_reads,
    json_scalars,
    json_writes,
    keys,
    lcs,
    lists,
    msetex,
    rename,
    scripts,
    sets,
    sort,
    sorted_set_algebra,
    sorted_set_encoding,
    sorted_set_ranges,
    sorted_sets,
    stream_deletion,
    stream_groups,
    stream_info,
    stream_producers,
    stream_reading,
    streams,
    strings,
    writer,
)

_MODULES: Final = (
    bitfields, bitmaps, blocking, conditional, counters, dump, event_scope, evict, expiry, feeds,
    field_expiry, geo, hashes, hyperloglog, images, inspection, keys, lcs, lists, msetex, rename,
    scripts, sets, sort, sorted_set_algebra, sorted_set_encoding, sorted_set_ranges, sorted_sets,
    stream_deletion, stream_groups, stream_info, stream_producers, stream_reading, streams, strings,
    writer, json_containers, json_reads, json_scalars, json_writes,
)  # fmt: skip
DATA_SPECS: Final[list[CommandSpec]] = [spec for each in _MODULES for spec in each.command.specs]

DATA_COMMANDS: Final = {spec.name: spec for spec in DATA_SPECS if spec.operation is not None}
"""Declarations by canonical name. It has subcommands (XGROUP|CREATE), but not their containers."""


def names_with(traits: Trait) -> frozenset[bytes]:
    """Return the names of the data commands that have any of the traits."""
    return frozenset(name for name, spec in DATA_COMMANDS.items() if spec.traits & traits)


OPERATIONS: Final = {name: spec.operation for name, spec in DATA_COMMANDS.items() if spec.operation}
"""The implementation of each command, by canonical name."""
READ_OPERATIONS: Final = {
    name: operation for name, operation in OPERATIONS.items() if not DATA_COMMANDS[name].is_write
}
OPERATIONS.update(dict.fromkeys(scripts.LOW_MEMORY, scripts.run))
