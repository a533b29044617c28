"""Checks that commands across two groups do not grow with a value of which they use little."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from bench.costs.data import Placeholders, words
from bench.costs.matrix import Server
from bench.costs.samples import Sample, Work

_CALLS = 5
_ROUNDS = 3
"""The cheapest counts."""
_TEXTS = {
    "set": (
        "SINTER {k} {few}", "SINTERCARD 2 {k} {few}", "SINTERCARD 2 {k} {twin} LIMIT 5",
        "SINTERSTORE {result} {k} {few}", "SDIFF {few} {k}", "SDIFFSTORE {result} {few} {k}",
        "SMOVE {k} {result} absent", "RENAMENX {k} {few}", "COPY {k} {few}",
    ),
    "sorted set": (
        "ZINTER 2 {k} {few}", "ZINTERCARD 2 {k} {few}", "ZINTERCARD 2 {k} {twin} LIMIT 5",
        "ZINTERSTORE {result} 2 {k} {few}", "ZDIFF 2 {few} {k}", "ZDIFFSTORE {result} 2 {few} {k}",
        "ZRANGESTORE {result} {k} {n} {n9}", "ZMPOP 2 {twin} {k} MIN",
    ),
    "places": (
        "GEOSEARCHSTORE {result} {k} FROMMEMBER {m} BYRADIUS 2 km",
        "GEOSEARCHSTORE {result} {k} FROMMEMBER {m} BYRADIUS 900 km COUNT 5 ANY",
        "GEORADIUS {k} {place} 2 km STORE {result}",
    ),
    "list": ("LMOVE {k} {twin} LEFT RIGHT", "SORT {k} BY nosort LIMIT 0 10 STORE {result}"),
    "hash": ("SORT {few} ALPHA GET key:*->{m}",),
}  # fmt: skip
ACROSS = [Sample(kind, Work.FEW, text) for kind, texts in _TEXTS.items() for text in texts]
OTHER_KEYS = {name: "{a}" + name for name in ("few", "twin", "result")}
"""In the other group than `{k}`: a small set, a copy of `{k}`, and a destination."""


def growing_across(server: Server, samples: list[Sample], sizes: Sequence[int]) -> Iterator[str]:
    """Describe the samples that grow too fast between two sizes, on a server of two groups."""
    for kind in dict.fromkeys(sample.kind for sample in samples):
        some = [sample for sample in samples if sample.kind == kind]
        small, large = ([*_microseconds(server, some, size)] for size in sizes)
        for sample, one, other in zip(some, small, large, strict=True):
            if other > sample.work.value * one:
                yield (
                    f"{sample.text} grows too fast across groups: {one:.0f} µs at {sizes[0]:,} "
                    f"members, {other:.0f} µs at {sizes[1]:,}"
                )


def _microseconds(server: Server, samples: list[Sample], size: int) -> Iterator[float]:
    server.fill(samples[0].kind, size, 1)
    lines = "SADD {few} 0 member:000001 member:000002", "COPY key:0 {twin}"
    server.run([words(line.format(**OTHER_KEYS)) for line in lines])
    values = Placeholders(size, 1)
    for sample in samples:
        rounds = [[values.next(False) | OTHER_KEYS for _ in range(_CALLS)] for _ in range(_ROUNDS)]
        yield 1e6 * min(server.seconds(sample, calls, False) for calls in rounds) / _CALLS
