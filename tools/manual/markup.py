"""What the generators share: the place of the pages, and Markdown tables."""

from collections.abc import Iterable
from pathlib import Path

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"


def table(head: str, rows: Iterable[Iterable[str]]) -> str:
    """Return a table. `head` has the titles of the columns, with ` | ` between them."""
    lines = ["| " + " | ".join(cell.replace("|", r"\|") for cell in row) + " |" for row in rows]
    return "\n".join([f"| {head} |", "|---" * (head.count("|") + 1) + "|", *lines, ""])
