"""What the program of each member can apply, as it tells the leader."""

from __future__ import annotations

import functools
from collections.abc import Mapping
from typing import Final, NamedTuple

import msgspec
from xxhash import xxh3_64_intdigest

from rafter_core.features import FEATURE_LEVEL_MIN
from rafterd.objects.classes import Version
from rafterd.objects.fingerprints import Fingerprint
from rafterd.objects.shapes import CODING_ERRORS, encode

_DETAILS: Final = -1
"""The key of an entry whose only "command" is the `Details` of all versions."""


class Details(msgspec.Struct):
    """The layout and code of one version."""

    layout_hash: int
    code: Fingerprint
    harmless: list[str]
    is_verified: bool
    ignores_results: bool
    """Nothing reads these two, but a leader with 0.9.0 refuses an offer without them."""
    held_level: int = 0
    """The feature level at which its node holds groups, or 0."""


class Offer(NamedTuple):
    """One version in a program. `basic_hash` is that of `Version.basic_layout`."""

    basic_hash: int
    commands: list[str]
    details: Details

    @property
    def is_held(self) -> bool:
        """Whether its node keeps groups from using what the previous release lacks."""
        return self.details.held_level == FEATURE_LEVEL_MIN


def layout_hash(layout: Mapping[str, str]) -> int:
    """Return the hash of a layout in offers."""
    return int(xxh3_64_intdigest(encode(layout)))


def pack_offers(versions: Mapping[int, Version], harmless: frozenset[str], is_held: bool) -> bytes:
    """Describe a program."""
    offers, details, level = {}, {}, FEATURE_LEVEL_MIN if is_held else 0
    for number, each in versions.items():
        offers[number] = layout_hash(each.basic_layout), sorted(each.commands)
        is_class = not each.is_ready_type
        details[number] = Details(
            layout_hash(each.layout), each.code, sorted(harmless), is_class, is_class, level
        )
    return encode(offers | {_DETAILS: (0, [msgspec.json.encode(details).decode()])})


@functools.lru_cache(maxsize=64)
def holds_upgrade(program: bytes | None) -> bool:
    """Tell whether a program's node has `hold_upgrade`."""
    return any(each.is_held for each in read_offers(program).values())


def read_offers(program: bytes | None) -> dict[int, Offer]:
    """Return no versions for a member that is down, or runs another kind of machine."""
    try:
        offers = msgspec.msgpack.decode(program or b"", type=dict[int, tuple[int, list[str]]])
        details = msgspec.json.decode(offers.pop(_DETAILS)[1][0], type=dict[int, Details])
        return {number: Offer(*each, details[number]) for number, each in offers.items()}
    except (*CODING_ERRORS, LookupError):
        return {}
