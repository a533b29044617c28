"""`python -m bench NAME [OPTION]...` runs a benchmark. Without a name it lists them."""

import ast
import os
import sys
from pathlib import Path

from bench.builds import refuse_running_draft


def benchmarks() -> dict[str, str]:
    """Return the summary of each benchmark, by name."""
    folder, found = Path(__file__).parent, {}
    for path in sorted([*folder.glob("[a-z]*.py"), *folder.glob("*/__main__.py")]):
        source = path.read_text(encoding="utf-8")
        if "\ndef main(" in source:
            name = path.stem if path.parent == folder else path.parent.name
            found[name] = (ast.get_docstring(ast.parse(source)) or "").partition("\n")[0]
    return found


if __name__ == "__main__":
    known, (chosen, *options) = benchmarks(), sys.argv[1:] or ["--help"]
    if chosen in known:
        refuse_running_draft()
        os.execv(sys.executable, [sys.executable, "-m", f"bench.{chosen}", *options])
    print(__doc__, *(f"  {name:16} {summary}" for name, summary in known.items()), sep="\n")
    sys.exit(0 if chosen in ("-h", "--help") else f"there is no benchmark {chosen!r}")
