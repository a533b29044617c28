"""The schema of an index, parsed from the arguments of FT.CREATE.

Those arguments are logged, so what this module accepts and means must never change.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from functools import lru_cache
from typing import Final, TypeAlias, final

from rafter_kv.data.json.path_syntax import parse_path
from rafter_kv.data.search.language.arguments import Reader, count_of, error, shown, unsupported
from rafter_kv.data.search.language.tokens import STOP_WORDS, folded

Definition: TypeAlias = tuple[bytes, ...]
"""The arguments of FT.CREATE after the name, followed by the fields of each FT.ALTER."""

DEFINITION_BYTES_MAX: Final = 64 << 10
FIELDS_MAX: Final = 1024
TEXT_FIELDS_MAX: Final = 32
"""As in Redis, FT.ALTER takes an index past this number only if it has MAXTEXTFIELDS."""
DIMENSIONS_MAX: Final = 32768
ELEMENT_BYTES: Final = {b"FLOAT16": 2, b"BFLOAT16": 2, b"FLOAT32": 4, b"FLOAT64": 8}
LANGUAGES: Final = frozenset((
    "arabic", "armenian", "basque", "catalan", "danish", "dutch", "english", "finnish", "french",
    "german", "greek", "hindi", "hungarian", "indonesian", "irish", "italian", "lithuanian",
    "nepali", "norwegian", "portuguese", "romanian", "russian", "serbian", "spanish", "swedish",
    "tamil", "turkish", "yiddish",
))  # fmt: skip


class Kind(Enum):
    """The type of a field."""

    TAG = b"TAG"
    TEXT = b"TEXT"
    NUMERIC = b"NUMERIC"
    GEO = b"GEO"
    VECTOR = b"VECTOR"


FLAGS: Final = (
    b"CASESENSITIVE", b"SORTABLE", b"UNF", b"NOSTEM", b"NOINDEX", b"WITHSUFFIXTRIE", b"INDEXEMPTY",
    b"INDEXMISSING",
)  # fmt: skip
"""In the order of FT.INFO."""
_SCALAR_OPTIONS: Final = (b"SORTABLE", b"UNF", b"NOINDEX", b"INDEXMISSING")
_WORD_OPTIONS: Final = (*_SCALAR_OPTIONS, b"WITHSUFFIXTRIE", b"INDEXEMPTY")
_FIELD_OPTIONS: Final = {
    Kind.TAG: (*_WORD_OPTIONS, b"SEPARATOR", b"CASESENSITIVE"),
    Kind.TEXT: (*_WORD_OPTIONS, b"WEIGHT", b"NOSTEM", b"PHONETIC"),
    Kind.NUMERIC: _SCALAR_OPTIONS,
    Kind.GEO: _SCALAR_OPTIONS,
    Kind.VECTOR: (b"INDEXMISSING",),
}
_INDEX_FLAGS: Final = (b"MAXTEXTFIELDS", b"NOOFFSETS", b"NOHL", b"NOFIELDS", b"NOFREQS")
_LEFT_OUT: Final = (
    b"FILTER", b"TEMPORARY", b"SKIPINITIALSCAN", b"LANGUAGE_FIELD", b"SCORE_FIELD",
    b"PAYLOAD_FIELD", b"INDEXALL",
)  # fmt: skip
_VECTOR_TUNING: Final = {
    b"FLAT": (b"INITIAL_CAP", b"BLOCK_SIZE"),
    b"HNSW": (b"INITIAL_CAP", b"BLOCK_SIZE", b"M", b"EF_CONSTRUCTION", b"EF_RUNTIME", b"EPSILON"),
}
"""These cannot change the result of an exact search."""


@dataclass(frozen=True, slots=True)
class VectorFormat:
    """The attributes of a VECTOR field. `links` and `construction` only describe an HNSW graph."""

    algorithm: bytes
    element: bytes
    dimensions: int
    metric: bytes
    links: int
    construction: int

    @property
    def size_bytes(self) -> int:
        """The length of a vector as a blob."""
        return self.dimensions * ELEMENT_BYTES[self.element]


@dataclass(frozen=True, slots=True)
class Field:
    """One attribute of an index. `source` is the field of a hash, or a JSON path."""

    position: int
    source: bytes
    name: bytes
    kind: Kind
    flags: frozenset[bytes]
    weight: float
    separator: bytes
    vector: VectorFormat | None

    @property
    def is_normalized(self) -> bool:
        """Whether aggregations see this field of a hash in lower case, unless they LOAD it."""
        is_sortable = self.kind in (Kind.TAG, Kind.TEXT) and b"SORTABLE" in self.flags
        return is_sortable and self.flags.isdisjoint((b"UNF", b"CASESENSITIVE"))


@final
class Schema:
    """An index without its documents. `fields` are by name, in the order of their positions."""

    __slots__ = ("custom_stop_words", "fields", "flags", "is_json", "language", "prefixes", "score")

    def __init__(
        self,
        is_json: bool,
        prefixes: tuple[bytes, ...],
        language: str,
        score: float,
        custom_stop_words: frozenset[bytes] | None,
        flags: tuple[bytes, ...],
        fields: dict[bytes, Field],
    ) -> None:
        self.is_json = is_json
        self.prefixes = prefixes
        self.language = language
        self.score = score
        self.custom_stop_words = custom_stop_words
        self.flags = flags
        self.fields = fields

    @property
    def stop_words(self) -> frozenset[bytes]:
        return STOP_WORDS if self.custom_stop_words is None else self.custom_stop_words


def language_of(word: bytes) -> str:
    """Return the name of a stemmer. Raises CommandError."""
    name = shown(word).lower()
    if name not in LANGUAGES:
        raise unsupported(b"LANGUAGE " + word)
    return name


@lru_cache(maxsize=256)
def schema_of(definition: Definition) -> Schema:
    """Parse a definition. Raises CommandError."""
    if sum(map(len, definition)) > DEFINITION_BYTES_MAX:
        raise error(f"the definition of an index has at most {DEFINITION_BYTES_MAX} bytes")
    reader = Reader(definition)
    is_json, language, score = False, "english", 1.0
    prefixes: tuple[bytes, ...] = ()
    stop_words: frozenset[bytes] | None = None
    flags: dict[bytes, None] = {}
    while (option := reader.keyword("SCHEMA")) != b"SCHEMA":
        if option == b"ON":
            is_json = _choice(reader.keyword("ON"), "ON", (b"HASH", b"JSON")) == b"JSON"
        elif option == b"PREFIX":
            prefixes = tuple(reader.counted("PREFIX"))
        elif option == b"LANGUAGE":
            language = language_of(reader.word("LANGUAGE"))
        elif option == b"SCORE":
            score = reader.number("SCORE")
        elif option == b"STOPWORDS":
            stop_words = frozenset(map(folded, reader.counted("STOPWORDS")))
        elif option in _INDEX_FLAGS:
            flags[option] = None
        elif option in _LEFT_OUT:
            raise unsupported(option)
        else:
            raise error(f"Unknown argument `{shown(option)}`")
    if not 0 <= score <= 1:
        raise error("Bad arguments for SCORE: it must be between 0 and 1")
    fields = _fields(reader, is_json)
    return Schema(is_json, prefixes or (b"",), language, score, stop_words, tuple(flags), fields)


def _choice(word: bytes, what: str, choices: tuple[bytes, ...]) -> bytes:
    if word not in choices:
        names = b", ".join(choices).decode()
        raise error(f"{what} `{shown(word)}` is not supported; use one of {names}")
    return word


def _fields(reader: Reader, is_json: bool) -> dict[bytes, Field]:
    fields: dict[bytes, Field] = {}
    while reader:
        field = _field(reader, len(fields), is_json)
        if fields.setdefault(field.name, field) is not field:
            raise error(f"Duplicate field in schema - {shown(field.name)}")
        if len(fields) > FIELDS_MAX:
            raise error(f"Schema is limited to {FIELDS_MAX} fields")
    if not fields:
        raise error("Fields arguments are missing")
    return fields


def _field(reader: Reader, position: int, is_json: bool) -> Field:
    source = reader.word("SCHEMA")
    name = reader.word("AS") if reader.accept(b"AS") else source
    what = f"field `{shown(name)}`"
    if is_json:
        parse_path(source)
    type_name = reader.keyword(what)
    if type_name == b"GEOSHAPE":
        raise unsupported(type_name)
    try:
        kind = Kind(type_name)
    except ValueError:
        raise error(f"Invalid field type for {what}") from None
    vector = _vector_format(reader) if kind is Kind.VECTOR else None
    weight, separator = 1.0, b"" if is_json else b","
    flags: set[bytes] = set()
    while option := reader.accept(*_FIELD_OPTIONS[kind]):
        if option == b"PHONETIC":
            raise unsupported(option)
        if option == b"WEIGHT":
            weight = reader.number("WEIGHT")
            if not 0 <= weight < 1e100:
                raise error(f"Bad arguments for WEIGHT of {what}: it is out of range")
        elif option == b"SEPARATOR":
            separator = reader.word("SEPARATOR")
            if len(separator) != 1:
                raise error(f"Tag separator must be a single character. Got `{shown(separator)}`")
        else:
            flags.add(option)
    if kind is Kind.NUMERIC and b"SORTABLE" in flags:
        flags.add(b"UNF")
    return Field(position, source, name, kind, frozenset(flags), weight, separator, vector)


def _vector_format(reader: Reader) -> VectorFormat:
    algorithm = _choice(reader.keyword("VECTOR"), "vector algorithm", (*_VECTOR_TUNING,))
    given = Reader(reader.counted("vector similarity"))
    values: dict[bytes, bytes] = {}
    while given:
        name = given.keyword("vector similarity")
        if name == b"EPSILON" and algorithm == b"HNSW":
            given.number("EPSILON")
        elif name in (b"TYPE", b"DISTANCE_METRIC"):
            values[name] = given.keyword(shown(name))
        elif name == b"DIM" or name in _VECTOR_TUNING[algorithm]:
            values[name] = b"%d" % given.count(shown(name))
        else:
            raise unsupported(b"%b with %b" % (name, algorithm))
    for name in (b"TYPE", b"DIM", b"DISTANCE_METRIC"):
        if name not in values:
            raise error(f"Missing mandatory parameter: a vector field needs {shown(name)}")
    dimensions = count_of(values[b"DIM"], "DIM")
    if not 0 < dimensions <= DIMENSIONS_MAX:
        raise error(f"Bad arguments for DIM: it must be between 1 and {DIMENSIONS_MAX}")
    return VectorFormat(
        algorithm,
        _choice(values[b"TYPE"], "vector TYPE", (*ELEMENT_BYTES,)),
        dimensions,
        _choice(values[b"DISTANCE_METRIC"], "DISTANCE_METRIC", (b"L2", b"IP", b"COSINE")),
        int(values.get(b"M", 16)),
        int(values.get(b"EF_CONSTRUCTION", 200)),
    )
