"""Draws goodput and p99 against the offered load: a row of two panels for each kind of client."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence

from bench.overload.load import Point

Curves = Mapping[str, Sequence[Point]]
"""By server, with rates as shares of its capacity."""

COLORS = {"rafter": "#1f6feb", "Redis": "#8c959f"}
WIDTH, HEIGHT, COLUMN, ROW = 330, 160, 410, 240
GOODPUT_TICKS = ("0", "0.25", "0.5", "0.75", "1", "1.25", "1.5")
LATENCY_TICKS = ("1 ms", "10 ms", "100 ms", "1 s", "10 s", "100 s")


def plot(rows: Mapping[str, Curves]) -> str:
    """Return an SVG image of the curves of each kind of client."""
    size = f'width="{2 * COLUMN}" height="{len(rows) * ROW + 30}"'
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">',
        '<rect width="100%" height="100%" fill="white"/>',
    ]
    for at, (name, color) in enumerate(COLORS.items()):
        parts.append(f'<rect x="{60 + 75 * at}" y="10" width="12" height="12" fill="{color}"/>')
        parts.append(_text(77 + 75 * at, 20, name, "start"))
    for row, (clients, curves) in enumerate(rows.items()):
        goodput = {name: [(p.offered, 4 * p.goodput) for p in curves[name]] for name in curves}
        latency = {
            name: [
                (p.offered, math.log10(max(1, 1000 * p.p99_seconds))) for p in points if p.goodput
            ]
            for name, points in curves.items()
        }
        load_max = max(1, *(p.offered for points in curves.values() for p in points))
        panels = (
            _panel(f"{clients}: goodput ÷ capacity", GOODPUT_TICKS, load_max, goodput),
            _panel(f"{clients}: p99 of the results", LATENCY_TICKS, load_max, latency),
        )
        for column, panel in enumerate(panels):
            origin = f"{60 + column * COLUMN} {60 + HEIGHT + row * ROW}"
            parts += [f'<g transform="translate({origin})">', *panel, "</g>"]
    return "\n".join([*parts, "</svg>\n"])


def _panel(
    title: str,
    ticks: Sequence[str],
    load_max: float,
    lines: Mapping[str, list[tuple[float, float]]],
) -> Iterator[str]:
    """Draw lines whose points are a load, and a height in ticks."""
    right, up = WIDTH / load_max, -HEIGHT / (len(ticks) - 1)
    yield _text(0, -HEIGHT - 12, title, "start")
    yield _text(WIDTH / 2, 34, "offered load ÷ capacity")
    for at, label in enumerate(ticks):
        yield f'<path d="M0 {at * up:.0f}H{WIDTH}" stroke="#e1e4e8"/>'
        yield _text(-6, at * up + 4, label, "end")
    for load in range(int(load_max * 1.03) + 1):
        yield _text(load * right, 16, str(load))
    for name, points in reversed([*lines.items()]):
        spots = [(round(load * right), round(height * up)) for load, height in points]
        path = " ".join(f"{x},{y}" for x, y in spots)
        yield f'<polyline points="{path}" fill="none" stroke="{COLORS[name]}" stroke-width="2"/>'
        yield from (f'<circle cx="{x}" cy="{y}" r="3" fill="{COLORS[name]}"/>' for x, y in spots)


def _text(x: float, y: float, content: str, anchor: str = "middle") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{content}</text>'
