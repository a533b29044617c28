"""What the program of each member can apply, as it tells the leader."""

from __future__ import annotations

import functools
from collections.abc import Mapping
from typing import Final, NamedTuple

import msgspec
from xxhash import xxh3_64_intdigest

from rafterd.objects.classes import Version
from rafterd.objects.fingerprints import Fingerprint
from rafterd.objects.shapes import CODING_ERRORS, encode

_DETAILS: Final = -1
"""The key of an entry that 0.4.0 ignores. Its only "command" is the `Details` of all versions."""


class Details(msgspec.Struct):
    """The part of an offer that programs with rafter 0.4.0 lack."""

    layout_hash: int
    code: Fingerprint
    harmless: list[str]
    is_verified: bool = False
    """Whether it has the rules of feature level 6. The ready types do not need them."""
    ignores_results: bool = False
    """The same for feature level 7."""
    is_held: bool = False
    """Whether its node keeps groups from switching to the rules of that level."""


class Offer(NamedTuple):
    """One version in a program. `basic_hash` is that of `Version.basic_layout`."""

    basic_hash: int
    commands: list[str]
    details: Details | None = None


def layout_hash(layout: Mapping[str, str]) -> int:
    """Return the hash of a layout in offers."""
    return int(xxh3_64_intdigest(encode(layout)))


def pack_offers(versions: Mapping[int, Version], harmless: frozenset[str], is_held: bool) -> bytes:
    """Describe a program."""
    offers, details = {}, {}
    for number, each in versions.items():
        offers[number] = layout_hash(each.basic_layout), sorted(each.commands)
        is_class = not each.is_ready_type
        details[number] = Details(
            layout_hash(each.layout), each.code, sorted(harmless), is_class, is_class, is_held
        )
    return encode(offers | {_DETAILS: (0, [msgspec.json.encode(details).decode()])})


@functools.lru_cache(maxsize=64)
def holds_upgrade(program: bytes | None) -> bool:
    """Tell whether a program's node has `hold_upgrade`."""
    return any(each.details and each.details.is_held for each in read_offers(program).values())


def read_offers(program: bytes | None) -> dict[int, Offer]:
    """Return no versions for a member that is down, or runs another kind of machine."""
    try:
        offers = msgspec.msgpack.decode(program or b"", type=dict[int, Offer])
        text = offers.pop(_DETAILS).commands[0] if _DETAILS in offers else "{}"
        details = msgspec.json.decode(text, type=dict[int, Details])
    except CODING_ERRORS:
        return {}
    return {number: each._replace(details=details.get(number)) for number, each in offers.items()}
