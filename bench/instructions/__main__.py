"""The instructions per command of a compiled shard: whether a small change pays.

    python -m bench instructions                            compile this checkout, and count
    python -m bench instructions --rows '^GET 64' --top 30  the functions that cost most
    python -m bench instructions --save before.json
    python -m bench instructions --against before.json      after an edit

callgrind counts the instructions in user space. Servers and clients take turns and the clock stands
still, so every run forms the same batches, and counts repeat within about 0.2 % on a busy machine.
There are 10,000 keys with values of 64 bytes. "50x16" means 50 clients with pipelines of 16.
A job is two scripts, which add and finish it with the 31 commands that BullMQ calls.
In the forwarded row, the clients send their SETs to the follower.

The kernel, cache misses, snapshots and defragmentation are not counted, and timers only in the idle
row; confirm a gain with `bench versions`. Compare builds of one kind, with a profile or without, on
one Python.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench.builds import refuse_draft_in
from bench.instructions.counting import count_rafter, count_redis
from bench.instructions.profiles import Costs, Profile, total
from bench.instructions.rows import ROWS
from bench.instructions.world import CountFailed
from compiling import finder, profiling
from compiling.compiler import compile_packages
from compiling.toolchain import NotCompiled

CHECKOUT = Path(__file__).parents[2]
HELPERS_SHOWN = 4
Profiles = dict[str, Profile]


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(
        prog="python -m bench instructions",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    kinds = "a directory made by `pip install --target`, a compiled checkout, or a saved count"
    add("build", nargs="?", type=Path, help=f"{kinds}; default: this checkout")
    add("--against", type=Path, metavar="BUILD", help="compare with it; --top then lists changes")
    add("--rows", default="", metavar="PATTERN", help="a regular expression for their names")
    add("--top", type=int, default=0, metavar="N", help="list N functions of each row")
    add("--save", type=Path, metavar="FILE", help="write the count as JSON")
    add("--no-redis", action="store_true", help="do not count redis-server")
    add("--growth-max", type=float, metavar="SHARE", help="exit with 1 if a row has grown by more")
    options = parser.parse_args()
    names = [name for name in ROWS if re.search(options.rows, name)]
    if not names:
        parser.error(f"no row matches {options.rows!r}; the rows are: {'; '.join(ROWS)}")
    if options.growth_max is not None and options.against is None:
        parser.error("--growth-max needs --against")
    if not shutil.which("valgrind"):
        parser.error("valgrind is not installed")
    os.environ.pop(finder.VARIABLE, None)
    try:
        found = _profiles(options.build or _compiled_checkout(), names)
        if options.save:
            options.save.write_text(json.dumps(found))
        earlier = _profiles(options.against, names) if options.against else {}
        program = None if options.no_redis else shutil.which("redis-server")
        redis = count_redis(program, names) if program else {}
    except (CountFailed, NotCompiled, OSError) as error:
        sys.exit(f"cannot count: {error}")
    print(*table(found, redis, earlier), sep="\n")
    for name, profile in found.items() if options.top else ():
        print(f"\n{name}", *functions(profile, earlier.get(name, {}), options.top), sep="\n")
    if options.growth_max is not None and (more := grown(found, earlier, options.growth_max)):
        sys.exit(f"grown by more than {options.growth_max:.1%}: {'; '.join(more)}")


def _compiled_checkout() -> Path:
    os.environ.setdefault(profiling.VARIABLE, "0")
    compile_packages(CHECKOUT, lambda text: print(text, file=sys.stderr))
    return CHECKOUT


def _profiles(build: Path, names: Sequence[str]) -> Profiles:
    if build.is_dir():
        refuse_draft_in(build)
        return count_rafter(build.resolve(), names)
    saved: Profiles = json.loads(build.read_bytes())
    return {name: profile for name, profile in saved.items() if name.partition(":")[0] in names}


def table(found: Profiles, redis: Profiles, earlier: Profiles) -> Iterator[str]:
    """Yield the lines of the table. A gain is the earlier count divided by the present one."""
    yield (
        f"{'instructions':36}{'rafter':>11}"
        + f"{'Redis':>11}{'ratio':>7}" * bool(redis)
        + f"{'earlier':>11}{'gain':>7}" * bool(earlier)
    )
    for name, profile in found.items():
        line = f"{name:36}{(now := total(profile)):11,.0f}"
        if redis:
            theirs = total(redis.get(name, {}))
            line += f"{theirs:11,.0f}{now / theirs:7.2f}" if theirs else " " * 18
        if before := total(earlier.get(name, {})):
            line += f"{before:11,.0f}{before / now:7.3f}"
        yield line.rstrip()


def functions(profile: Profile, earlier: Profile, count: int) -> Iterator[str]:
    """Yield a line for each of the functions that cost most, or have changed most."""
    now, before = Costs(profile), Costs(earlier)
    if not before.calls:  # the libraries of old releases have no symbols
        before = Costs({})
    change = {
        name: now.own.get(name, 0) - before.own.get(name, 0) for name in {*now.own, *before.own}
    }
    yield f"{'change' if before.own else 'own':>9}{'inclusive':>11}{'calls':>8}"
    for name in sorted(change, key=lambda name: -abs(change[name]))[:count]:
        helpers = sorted(now.helpers.get(name, {}).items(), key=lambda each: -each[1])
        largest = ", ".join(f"{helper} {cost:.0f}" for helper, cost in helpers[:HELPERS_SHOWN])
        yield (
            f"{change[name]:9,.0f}{now.inclusive.get(name, 0):11,.0f}{now.calls.get(name, 0):8.2f}"
            f"  {name}  {largest}"
        )


def grown(found: Profiles, earlier: Profiles, share_max: float) -> list[str]:
    """Return the rows that have grown by more than a share, or have no earlier count."""
    return [
        name
        for name, profile in found.items()
        if total(profile) > (1 + share_max) * total(earlier.get(name, {}))
    ]


if __name__ == "__main__":
    main()
