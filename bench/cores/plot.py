"""Draws rates as bars: a panel for each load, a cluster of bars for each layout."""

from __future__ import annotations

from collections.abc import Mapping

COLORS = {"plain": "#1f6feb", "TLS": "#8250df", "cluster": "#8c959f"}
WIDTH, PANEL, BAR, LEFT = 820, 190, 36, 20


def plot(rates: Mapping[tuple[str, str, str], float], title: str) -> str:
    """Return an SVG image of rates by load, layout and clients, relative to each load's first."""
    loads, layouts, clients = ([*dict.fromkeys(names)] for names in zip(*rates, strict=True))
    parts = ['<rect width="100%" height="100%" fill="white"/>']

    def text(x: float, y: float, content: str, anchor: str = "middle") -> None:
        parts.append(f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{content}</text>')

    def box(x: float, y: float, width: float, height: float, kind: str) -> None:
        size = f'width="{width:.0f}" height="{height:.0f}"'
        parts.append(f'<rect x="{x:.0f}" y="{y:.0f}" {size} fill="{COLORS[kind]}"/>')

    text(LEFT, 20, title, "start")
    for at, kind in enumerate(clients):
        box(WIDTH - 230 + 75 * at, 10, 12, 12, kind)
        text(WIDTH - 213 + 75 * at, 20, kind, "start")
    step = (WIDTH - 2 * LEFT) / len(layouts)
    for row, load in enumerate(loads, 1):
        shown = {key[1:]: rate for key, rate in rates.items() if key[0] == load}
        base, top, bottom = next(iter(shown.values())), max(shown.values()), row * PANEL
        text(LEFT, bottom - 135, f"{load} (1 = {base:,.0f} per second)", "start")
        parts.append(f'<path d="M{LEFT} {bottom}H{WIDTH - LEFT}" stroke="gray"/>')
        for column, layout in enumerate(layouts):
            middle = LEFT + (column + 0.5) * step
            text(middle, bottom + 16, layout)
            for at, kind in enumerate(clients):
                if rate := shown.get((layout, kind)):
                    x, height = middle + (at - len(clients) / 2) * BAR, 120 * rate / top
                    box(x + 2, bottom - height, BAR - 4, height, kind)
                    text(x + BAR / 2, bottom - height - 4, f"{rate / base:.1f}")
    size = f'width="{WIDTH}" height="{len(loads) * PANEL + 30}"'
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">'
    )
    return "\n".join([head, *parts, "</svg>\n"])
