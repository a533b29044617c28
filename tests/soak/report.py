"""Judges and plots the series of a soak test. A series has one value for each equal interval."""

from statistics import median

GROWTH_MAX = {"memory, MiB": (max, 1.15), "disk, MiB": (max, 1.25), "p99, ms": (median, 1.5)}
AGING_MAX = {"memory, MiB": (1.3, 32), "start, s": (1.5, 10)}
"""A factor and a margin. Only an aged node has buffers for clients, and a log to replay."""


def aging(aged, fresh):
    """Yield each name, its value for an aged node and a fresh one, and whether age shows."""
    for (name, (factor, margin)), old, new in zip(AGING_MAX.items(), aged, fresh, strict=True):
        yield name, old, new, old > factor * new + margin


def growth(series):
    """Yield each name, its level in the second and the last quarter, and whether it has grown."""
    for name, values in series.items():
        (level, factor), quarter = GROWTH_MAX[name], len(values) // 4
        early, late = level(values[quarter : 2 * quarter]), level(values[-quarter:])
        yield name, early, late, late > factor * early


def plot(series, events, minutes):
    """Return an SVG image. `events` are pairs of a fraction of the time and a label."""
    parts, bottom = ['<rect width="100%" height="100%" fill="white"/>'], 0

    def text(x, y, content, anchor="middle"):
        parts.append(f'<text x="{x:.0f}" y="{y}" text-anchor="{anchor}">{content}</text>')

    for name, values in series.items():
        bottom += 150
        top = min(max(values), 5 * median(values))
        points = " ".join(
            f"{60 + 720 * at / len(values):.0f},{bottom - 100 * min(value / top, 1):.0f}"
            for at, value in enumerate(values)
        )
        parts.append(f'<path d="M60 {bottom - 100}v100h720" fill="none" stroke="gray"/>')
        parts.append(f'<polyline points="{points}" fill="none" stroke="#1f6feb"/>')
        clipped = ", above the scale" if max(values) > top else ""
        text(60, bottom - 110, f"{name} (peak {max(values):,.0f}{clipped})", "start")
        text(55, bottom - 96, f"{top:,.0f}", "end")
        text(55, bottom, 0, "end")
    for fraction, label in events:
        x = 60 + 720 * fraction
        parts.append(f'<path d="M{x:.0f} 20V{bottom}" stroke="silver" stroke-dasharray="3"/>')
        text(x, 15, label)
    for third in range(4):
        text(60 + 240 * third, bottom + 18, f"{minutes * third / 3:.3g} min")
    size = f'width="820" height="{bottom + 30}" font-family="sans-serif" font-size="12"'
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" {size}>', *parts, "</svg>\n"])
