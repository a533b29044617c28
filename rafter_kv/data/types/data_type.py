"""The record of a data type: all that rafter needs to know about it, besides its commands.

A value has two forms. The *stored* one is in a keyspace: `bytes` or a `Collection`. The *plain* one
is a copy as simple data, which `rdb` and the tools use. A large plain value is a sequence of
*parts*, each an instance of the same class.

Beyond the steps of docs/internals/extending.md, some types need more, as JSON or Bloom filters do:

- Redis should load its payloads and exports: read and write that format in `data.rdb`, and measure
  a payload in `inflation`.
- A reply differs in RESP2 and RESP3: use a `bool` or a type of `results`. A new one is handled in
  `resp.reply_encoding` and `data.lua_runtime.conversion`.
- It is a module in Redis: list it in `server.commands.modules`. Handle the encodings that it does
  not read in `data.rdb.file_reader` and `tools.importing.follower`.
- Its plain parts are chunks of one text, not members: treat it like `JsonData` in `payload` and
  `file_writer` of `data.rdb`, and in `importer` and `import_check` of `tools.importing`.
- Its RDB form does not begin with a count: treat it like `BloomData` in the first two.
- A snapshot part cannot be loaded alone: convert it in `_values` of `tools.backup.backup_entries`.
- An empty value keeps its key: set `Collection.is_to_stay` and `may_be_empty`.
- Its length says little about its size: override `Collection.is_packable`.
- `build` changes the length: name the type in `keep_parts` of `data.commands.plain_values`.
- A large value consists of many strings: implement `Collection.relocating`, for defragmentation.
- The simulator should use it: add its commands to tests/sim/member_steps.py and
  tests/nemesis/workload.py.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Generic, TypeAlias, TypeVar

from rafter_core.slices import Incremental
from rafter_kv.data.rdb.source import Source

Command: TypeAlias = Sequence[bytes | str | int]

STRING_KIND: Final = 0
EXPIRING_HASH: Final = 6
"""The code of a hash with field deadlines, from feature level 2 on."""
ESCAPE: Final = 7
"""This and higher codes do not fit the header of a record in a page. They need feature level 4."""

ARGUMENTS_MAX: Final = 1000
CHUNK_BYTES: Final = 1 << 20
"""The limits of a command that rebuilds a value, unless one member is larger."""

_Stored = TypeVar("_Stored")
_Plain = TypeVar("_Plain")


@dataclass(frozen=True, slots=True, kw_only=True)
class DataType(Generic[_Stored, _Plain]):
    """A data type. Whatever a field stores or sends must not change once it is released."""

    name: str  # as TYPE reports it
    plural: str  # for messages
    classes: Mapping[int, type[_Stored]]  # by their codes in snapshots, pages and slot migrations
    level: int  # the feature level from which all nodes can store it
    group: str  # of its commands
    category: str  # the ACL category of that group
    event_class: str  # its letter in `notify-keyspace-events`; "d" unless Redis has one
    events: bytes  # their names, separated by white space. Feeds record no others.
    # The content that replicas compare, as records for msgpack whose order does not matter.
    digest: Callable[[_Stored], Iterable[object]]

    # From stored to plain, and back. `parts` have some hundred members each.
    plain: type[_Plain]
    whole: Callable[[_Stored], _Plain]
    parts: Callable[[_Stored], Iterator[_Plain]]
    build: Callable[[Iterator[_Plain]], Incremental[_Stored]]  # deterministic; may raise RdbError

    # DUMP, RESTORE and RDB files. `dump` returns the RDB type, then the encoded count and chunks
    # of a part; the counts of parts are added, and their chunks joined. `load` takes the RDB type,
    # the data and the size of parts, and may raise RdbError.
    rdb_types: tuple[int, ...]
    dump: Callable[[_Plain], tuple[int, list[bytes]]]
    load: Callable[[int, Source, int], Iterator[_Plain]]

    # Import, restore and their checks. `rebuild` yields the commands that add parts to a key.
    rebuild: Callable[[bytes, Iterator[_Plain]], Iterable[Command]]
    length_command: bytes  # words before a key; returns the sum of `length` of its parts
    length: Callable[[_Plain], int]
    strings: Callable[[_Plain], Iterable[bytes]]  # all that count towards the limit of strings
    # Like `digest`, of what a copy must preserve and has not expired at the given time.
    content: Callable[[Iterator[_Plain], int], Iterable[object]]

    may_be_empty: bool = False
    dense_form: int = 0  # how a `packed_array` of it may hold numbers in binary


def adding(
    name: bytes, key: bytes, words: Sequence[bytes | str], width: int = 1
) -> Iterator[Command]:
    """Yield commands of bounded size that add members, each of which has `width` words."""
    start = size_bytes = 0
    for end in range(width, len(words) + 1, width):
        added_bytes = sum(map(len, words[end - width : end]))
        is_full = end - start > ARGUMENTS_MAX or size_bytes + added_bytes > CHUNK_BYTES
        if is_full and start < end - width:
            yield [name, key, *words[start : end - width]]
            start, size_bytes = end - width, 0
        size_bytes += added_bytes
    if start < len(words):
        yield [name, key, *words[start:]]
