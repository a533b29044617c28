"""The commands on all keys of a database, as an overlay executes them: see `InOverlay`."""

from collections.abc import Iterator
from typing import Any, Final

from rafter_kv.data.algorithms.patterns import parse_pattern
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.scan_options import SCAN_COUNT_MAX, scan_options
from rafter_kv.data.state.databases import DATABASES
from rafter_kv.data.state.keyspace import type_name
from rafter_kv.data.state.overlay_view import OverlayView
from rafter_kv.results import Arguments, Result

_COUNT_COST: Final = 128
_PICKS_MAX: Final = 16


def on_own(view: OverlayView, arguments: Arguments) -> Result:
    """Run a command that needs nothing from below the overlay."""
    result: Result = view.run_own(arguments)
    return result


def from_below(view: OverlayView, arguments: Arguments) -> Result:
    """Run a read whose result no write of an overlay can change, except for a flush."""
    result: Result = view.read_below(arguments)
    return result


def flushdb(view: OverlayView, arguments: Arguments) -> Result:
    """FLUSHDB."""
    return view.flush(arguments, False)


def flushall(view: OverlayView, arguments: Arguments) -> Result:
    """FLUSHALL."""
    return view.flush(arguments, True)


def swapdb(view: OverlayView, arguments: Arguments) -> Result:
    """SWAPDB. With an invalid number it only fails."""
    one, other = parse_integer(arguments[1]), parse_integer(arguments[2])
    if one is None or other is None or not (0 <= one < DATABASES and 0 <= other < DATABASES):
        return on_own(view, arguments)
    return view.swap(arguments, one, other)


def dbsize(view: OverlayView, _arguments: Arguments) -> int:
    """DBSIZE."""
    shadowed = view.shadowed()
    count = view.own().key_count - sum(shadowed.values())
    view.spend(_COUNT_COST + len(shadowed) // 32)
    if not view.is_flushed():
        count += view.read_below([b"DBSIZE"])
        count -= view.count_expired()
    return count


def scan(view: OverlayView, arguments: Arguments) -> Result:
    """SCAN: a page from below without the deleted keys. New keys come with the last page."""
    options, command = scan_options(arguments), arguments
    if not isinstance(options, str):  # the base cannot pause, so the pattern is matched here
        command = [*command, b"MATCH", b"*"]
    shadowed = view.shadowed()
    page = view.read_below(command)
    if isinstance(options, str) or isinstance(page, str):
        error: str = page
        return error
    view.spend(options.keys_count)
    pattern = view.finish(parse_pattern(options.pattern))
    position, typed = page
    if view.is_flushed() or not shadowed:
        return [position, [*view.finish(pattern.select(typed))]]
    kind, listed = options.type_name, typed
    if kind:  # a shadowed key may have another type by now
        _, listed = view.read_below([*command, b"TYPE", b""])
    if position == b"0":
        listed = [*listed, *[key for key, is_old in shadowed.items() if not is_old]]
    found: list[Result] = []
    own, in_base = view.own(), set(typed)
    for key in view.finish(pattern.select(listed)):
        view.spend(1)
        if key in shadowed:
            value = own.look_at(key, view.now_ms)
            if value is not None and kind in ("", type_name(value)):
                found.append(key)
        elif key in in_base:
            found.append(key)
    return [position, found]


def matching_pages(view: OverlayView, pattern: bytes) -> Iterator[list[bytes]]:
    """Yield the keys that exist now and match a pattern, page by page."""
    options, position = [b"MATCH", pattern, b"COUNT", b"%d" % (SCAN_COUNT_MAX // 4)], b""
    while position != b"0":
        page: Any = scan(view, [b"SCAN", position or b"0", *options])
        position = page[0]
        yield page[1]


def keys(view: OverlayView, arguments: Arguments) -> Result:
    """KEYS."""
    return [key for page in matching_pages(view, arguments[1]) for key in page]


def randomkey(view: OverlayView, arguments: Arguments) -> Result:
    """RANDOMKEY: [number of keys, key], or an empty list."""
    count = dbsize(view, arguments)
    for _ in range(_PICKS_MAX if count else 0):
        is_own = view.random.below(count) < view.own().key_count
        picked = view.run_own(arguments) if is_own else view.read_below(arguments)
        if picked and (is_own or picked[1] not in view.shadowed()):
            return [count, picked[1]]
    for page in matching_pages(view, b"*"):
        if page:
            return [count, page[0]]
    return []
