"""The JSON data type: its events, digest and RDB format."""

from collections.abc import Iterator
from typing import Final

from rafter_core.features import JSON_LEVEL
from rafter_core.slices import Incremental, finish
from rafter_kv.data.json.parser import canonical
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.modules import read_document, write_document
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.types import ValueType
from rafter_kv.data.rdb.values import JsonData
from rafter_kv.data.types.data_type import Command, DataType
from rafter_kv.data.values.document import DOCUMENT_KIND, Document
from rafter_kv.results import CommandError, joining

_BYTES_MAX: Final = 512 << 20


def _text(parts: Iterator[JsonData]) -> bytes:
    return b"".join([part.text for part in parts])


def _build(parts: Iterator[JsonData]) -> Incremental[Document]:
    """Build a document from any valid JSON. Its canonical text may have another length."""
    chunks: list[bytes] = []
    for part in parts:
        chunks.append(part.text)
        yield 1 + len(part.text) // 512
    text = chunks.pop() if len(chunks) == 1 else (yield from joining(chunks))
    try:
        return Document((yield from canonical(text, _BYTES_MAX)))
    except CommandError as error:
        raise RdbError(error.line.removeprefix("-ERR ")) from None


def _load(_kind: int, source: Source, _part_bytes: int) -> Iterator[JsonData]:
    yield JsonData(read_document(source))


def _rebuild(key: bytes, parts: Iterator[JsonData]) -> Iterator[Command]:
    yield [b"JSON.SET", key, b"$", _text(parts)]


JSON: Final[DataType[Document, JsonData]] = DataType(
    name="ReJSON-RL", plural="JSON documents", classes={DOCUMENT_KIND: Document}, level=JSON_LEVEL,
    group="json", category="json", event_class="d",
    events=b"""json.arrappend json.arrinsert json.arrpop json.arrtrim json.clear json.del json.merge
        json.mset json.numincrby json.nummultby json.set json.strappend json.toggle""",
    digest=lambda value: enumerate(value.blocks()),
    plain=JsonData,
    whole=lambda value: JsonData(value.ready_text or b"".join(value.blocks())),
    parts=lambda value: map(JsonData, value.blocks()),
    build=_build,
    rdb_types=(ValueType.MODULE,),
    dump=lambda part: (ValueType.MODULE, write_document(part.text)),
    load=_load,
    rebuild=_rebuild, length_command=b"JSON.DEBUG MEMORY", length=lambda part: len(part.text),
    strings=lambda part: [part.text],
    content=lambda parts, _: enumerate(finish(_build(parts)).blocks()),
)  # fmt: skip
