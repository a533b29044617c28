"""The messages of express on the wire: seven kinds, each one frame, an array in msgpack.

    OFFER   [1, transfer, group, sender, to, chunk_count, message, manifest]
    ACCEPT  [2, transfer, next_chunk, window_chunks]
    REFUSE  [3, transfer, code, text]
    CHUNK   [4, transfer, number, checksum, data]
    ACK     [5, transfer, next_chunk]
    DONE    [6, transfer, code, text]
    CANCEL  [7, transfer, text]

The sender sends chunks once its offer is accepted. An ACK is cumulative. `message` and `manifest`
are opaque here. `checksum` is the xxh3-64 of `data`. The decoder is strict: types are exact,
numbers in range, texts short and printable, and there are no further fields.
"""

from typing import Any, NamedTuple

import msgspec
from xxhash import xxh3_64_intdigest

from rafter_transport.handshake import NODE_ID_MAX, TEXT_CHARACTERS_MAX, U64_MAX
from rafter_transport.payload import PayloadError, unpack

NUMBER_MAX = (1 << 63) - 1
CODE_CHARACTERS_MAX = 32
OVERHEAD_BYTES = 128
"""The maximum size of a message, excluding `message`, `manifest`, `data` and texts."""

OK = "ok"
BUSY = "busy"
CHECKSUM = "checksum"
RETRIED_CODES = frozenset({BUSY, CHECKSUM, "replaced", "timed-out"})
"""The codes of a REFUSE or DONE after which the same transfer may succeed a moment later."""

_OFFER, _ACCEPT, _REFUSE, _CHUNK, _ACK, _DONE, _CANCEL = range(1, 8)
_encode = msgspec.msgpack.Encoder().encode


class ExpressError(Exception):
    """The peer has broken the protocol of express. Its connection must be closed."""


class Offer(NamedTuple):
    """The sender has a snapshot; `message` is for the raft group of the receiver."""

    transfer: int
    group: int
    sender: int
    to: int
    chunk_count: int
    message: bytes
    manifest: bytes


class Accept(NamedTuple):
    """The sender may send from `next_chunk` on, at most `window_chunks` ahead of the last ACK."""

    transfer: int
    next_chunk: int
    window_chunks: int


class Refuse(NamedTuple):
    """The receiver rejects the offer, and keeps no state for it."""

    transfer: int
    code: str
    text: str


class Chunk(NamedTuple):
    """One chunk. Chunks are numbered through all files of the snapshot, from 0."""

    transfer: int
    number: int
    checksum: int
    data: bytes


class Ack(NamedTuple):
    """Every chunk before `next_chunk` is written; only a DONE says that it is durable."""

    transfer: int
    next_chunk: int


class Done(NamedTuple):
    """The receiver has ended the transfer. `code` is OK if the snapshot is durable and in use."""

    transfer: int
    code: str
    text: str


class Cancel(NamedTuple):
    """Either side has cancelled the transfer."""

    transfer: int
    text: str


Message = Offer | Accept | Refuse | Chunk | Ack | Done | Cancel

_KINDS: dict[type, int] = {
    Offer: _OFFER, Accept: _ACCEPT, Refuse: _REFUSE, Chunk: _CHUNK, Ack: _ACK, Done: _DONE,
    Cancel: _CANCEL,
}  # fmt: skip
_U64 = (0, U64_MAX)
_NUMBER = (0, NUMBER_MAX)
_NODE = (1, NODE_ID_MAX)
# For each kind its class, and for each field a rule: the range of a number, `bytes`, or the
# greatest number of characters of a text.
_SCHEMA: dict[int, tuple[type, tuple[Any, ...]]] = {
    _OFFER: (Offer, (_U64, _NUMBER, _NODE, _NODE, _NUMBER, bytes, bytes)),
    _ACCEPT: (Accept, (_U64, _NUMBER, (1, NUMBER_MAX))),
    _REFUSE: (Refuse, (_U64, CODE_CHARACTERS_MAX, TEXT_CHARACTERS_MAX)),
    _CHUNK: (Chunk, (_U64, _NUMBER, _U64, bytes)),
    _ACK: (Ack, (_U64, _NUMBER)),
    _DONE: (Done, (_U64, CODE_CHARACTERS_MAX, TEXT_CHARACTERS_MAX)),
    _CANCEL: (Cancel, (_U64, TEXT_CHARACTERS_MAX)),
}


def make_chunk(transfer: int, number: int, data: bytes) -> Chunk:
    """Return the message for a chunk, with the checksum of its data."""
    return Chunk(transfer, number, xxh3_64_intdigest(data), data)


def has_valid_checksum(chunk: Chunk) -> bool:
    """Whether the data of a chunk has arrived undamaged."""
    return bool(xxh3_64_intdigest(chunk.data) == chunk.checksum)


def printable(text: str) -> str:
    """Return a text that the peer's decoder accepts: printable, and not too long."""
    clean = "".join(character if character.isprintable() else " " for character in text)
    return clean[:TEXT_CHARACTERS_MAX]


def encode(message: Message) -> bytes:
    """Encode one message as a frame's payload. The caller keeps its fields in range."""
    return _encode((_KINDS[type(message)], *message))


def decode(payload: bytes) -> Message:
    """Decode one frame's payload. Raises ExpressError and nothing else."""
    try:
        items = unpack(payload)
    except PayloadError as error:
        raise ExpressError(str(error)) from error
    if type(items) is not list or not items or type(items[0]) is not int:
        raise ExpressError("not a snapshot transfer message")
    found = _SCHEMA.get(items[0])
    if found is None:
        raise ExpressError(f"unknown snapshot transfer message of kind {items[0]}")
    kind, schema = found
    fields = items[1:]
    if len(fields) != len(schema):
        raise ExpressError(f"{kind.__name__} with {len(fields)} fields, expected {len(schema)}")
    for field, rule in zip(fields, schema, strict=True):
        if not _fits(field, rule):
            raise ExpressError(f"{kind.__name__} with a field that is out of range")
    message: Message = kind(*fields)
    return message


def _fits(field: object, rule: Any) -> bool:  # noqa: ANN401 - one of three forms, see _SCHEMA
    if rule is bytes:
        return type(field) is bytes
    if isinstance(rule, tuple):
        return type(field) is int and rule[0] <= field <= rule[1]
    return type(field) is str and len(field) <= rule and field.isprintable()
