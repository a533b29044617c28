"""The JSON commands that set, merge and delete values of any kind."""

from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.data.command_spec import Access, Trait
from rafter_kv.data.commands.declare import GROW, WRITE
from rafter_kv.data.commands.json_access import (
    PER_DOCUMENT,
    Matches,
    depth_of_deepest,
    has_wildcards,
    is_taken,
    json_commands,
    last_path,
    no_match,
    store,
    take_matches,
    take_root,
    write_matches,
)
from rafter_kv.data.commands.long_commands import incremental, run_inline
from rafter_kv.data.growth_rules import Multiplies
from rafter_kv.data.json.edits import Revision, addition, edited, outermost, removals
from rafter_kv.data.json.merging import merge
from rafter_kv.data.json.nodes import OBJECT, Node, root_of
from rafter_kv.data.json.parser import TOO_LARGE, canonical
from rafter_kv.data.json.path_syntax import (
    Name,
    Path,
    Query,
    has_comparison,
    may_match_several,
    parse_path,
)
from rafter_kv.data.json.paths import Evaluation
from rafter_kv.data.json.scanning import DEPTH_MAX
from rafter_kv.data.json.shortcut import short_canonical
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.string_limit import write_limit
from rafter_kv.results import (
    OK,
    SYNTAX_ERROR,
    Arguments,
    CommandError,
    Result,
    draining,
    wrong_arity,
)

_NOT_AT_ROOT: Final = "-ERR new objects must be created at the root"
_NOT_SINGULAR: Final = "-ERR wrong static path: only a path of names and indexes can add a member"
_NO_ELEMENT: Final = "-ERR array index out of range"
_TOO_MANY_EDITED: Final = "-ERR the documents to change are too large together; set fewer at a time"
_EDITED_DOCUMENTS_MAX: Final = 4
"""JSON.MSET holds its results until all are built. They may be this many of the largest size."""
_AT_ONCE_BYTES_MAX: Final = 4 << 10
_PATCH_BYTES_PER_STEP: Final = 8

command: Final = json_commands(growth=Multiplies(has_wildcards))


def _access(arguments: Arguments) -> Access:
    """Require read access for a comparison, since the reply shows whether it has matched."""
    return Access.READ_WRITE if any(map(has_comparison, arguments[2:3])) else Access.WRITE


@command(b"JSON.SET", -4, GROW, "8.0.0", "Sets the JSON values at a path.", PER_DOCUMENT,
         access=_access, differs="`FPHA` and `FORMAT` are not supported.")  # fmt: skip
def json_set(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """JSON.SET key path value [NX | XX]. The key keeps its deadline."""
    if len(arguments) == 4 and len(arguments[3]) <= _AT_ONCE_BYTES_MAX:
        path = arguments[2]
        text = short_canonical(arguments[3]) if path in (b"$", b".") else None
        if text is not None:
            is_taken(keyspace, arguments[1], now_ms)
            store(keyspace, arguments[1], root_of(text), b"json.set")
            return OK
    return run_inline(_set(keyspace, arguments, now_ms))


def _set(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    condition = arguments[4].upper() if len(arguments) > 4 else b""
    if len(arguments) > 4 and (len(arguments) > 5 or condition not in (b"NX", b"XX")):
        return SYNTAX_ERROR
    path = parse_path(arguments[2])
    old = yield from take_root(keyspace, arguments[1], now_ms)
    new = yield from _with_value(old, path, arguments[3], condition, keyspace)
    if new is None:
        return None
    store(keyspace, arguments[1], new, b"json.set")
    return OK


def _with_value(
    old: Node | None, path: Path, value: bytes, condition: bytes, keyspace: KeySpace
) -> Incremental[Node | None]:
    """Return a document after JSON.SET, or None if nothing is set."""
    bytes_max = write_limit(keyspace)
    if old is None or path.is_root:
        value = yield from canonical(value, bytes_max)
        if condition == (b"XX" if old is None else b"NX"):
            return None
        if not path.is_root:
            raise CommandError(_NOT_AT_ROOT)
        return root_of(value)
    added = None if condition == b"NX" else [value]
    matches = yield from write_matches(keyspace, old, path, added, "")
    if condition == (b"NX" if matches.nodes else b"XX"):
        yield from canonical(value, bytes_max)
        return None
    if not matches.nodes:
        return (yield from _with_member(old, path, value, bytes_max))
    depth = yield from depth_of_deepest(matches.nodes)
    value = yield from canonical(value, bytes_max, DEPTH_MAX - depth)
    may_nest = any(segment.is_deep for segment in path.query.segments)
    room_bytes, end = max(bytes_max, old.size), 0
    for node in draining(matches.nodes):
        if node.begin >= end and not may_nest:
            room_bytes, end = room_bytes - len(value), node.end
            if room_bytes < 0:
                raise CommandError(TOO_LARGE)
        matches.edits.append((node.begin, node.end, value))
        yield 1
    return (yield from edited(old, matches.edits, bytes_max))


def _with_member(old: Node, path: Path, value: bytes, bytes_max: int) -> Incremental[Node | None]:
    """Add the member that a path without matches names. Returns None if it has no object."""
    segments = path.query.segments
    last = segments[-1].selectors[0]
    if not path.query.is_singular:
        raise CommandError(_NOT_SINGULAR)
    if not isinstance(last, Name):
        raise CommandError(_NO_ELEMENT)
    parents = yield from Evaluation(old).matches(Query(segments[:-1]))
    if not parents or not parents[0].is_object:
        yield from canonical(value, bytes_max)
        return None
    value = yield from canonical(value, bytes_max, DEPTH_MAX - len(segments))
    at, _, label = addition(parents[0], b"," + last.label)
    output = Revision(old, bytes_max)
    output.copy(old.source, 0, at)
    output.add(label)
    output.add(value)
    output.copy(old.source, at, old.end)
    return (yield from output.finishing())


def _any_has_wildcards(arguments: Arguments) -> bool:
    return any(may_match_several(path) for path in arguments[2::3])


@command(b"JSON.MSET", -4, GROW, "8.0.0", "Sets JSON values in one or more keys atomically.",
         "O(N) where N is the size of the documents.", positions=(1, -1, 3), access=_access,
         growth=Multiplies(_any_has_wildcards),
         differs="Each path sees the values set before it. If one cannot be set, the command "
                 "fails and sets nothing.")  # fmt: skip
@incremental
def json_mset(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """JSON.MSET key path value [key path value ...]."""
    if len(arguments) % 3 != 1:
        return wrong_arity(arguments[0])
    roots: dict[bytes, Node] = {}
    edited_bytes = 0
    for at in range(1, len(arguments), 3):
        key, path = arguments[at], parse_path(arguments[at + 1])
        earlier = roots.get(key)
        old = earlier or (yield from take_root(keyspace, key, now_ms))
        new = yield from _with_value(old, path, arguments[at + 2], b"", keyspace)
        if new is None:
            raise no_match(path)
        edited_bytes += 0 if path.is_root else new.size - (earlier.size if earlier else 0)
        if edited_bytes > _EDITED_DOCUMENTS_MAX * write_limit(keyspace):
            return _TOO_MANY_EDITED
        roots[key] = new
        yield 8 + len(path.text)
    for key in [*roots]:
        store(keyspace, key, roots.pop(key), b"json.mset")
        yield 8
    return OK


@command(b"JSON.MERGE", 4, GROW, "8.0.0", "Merges a patch into the JSON values at a path.",
         PER_DOCUMENT, access=_access)  # fmt: skip
@incremental
def json_merge(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """JSON.MERGE key path patch. Where nothing exists yet, it is like JSON.SET."""
    path, bytes_max = parse_path(arguments[2]), write_limit(keyspace)
    old = yield from take_root(keyspace, arguments[1], now_ms)
    new: Node | None
    if old is None:
        new = yield from _with_value(None, path, arguments[3], b"", keyspace)
    else:
        matches = yield from write_matches(keyspace, old, path, [arguments[3]], OBJECT)
        if matches.nodes:
            new = yield from _merged(matches, arguments[3], bytes_max)
        else:
            new = yield from _with_member(old, path, arguments[3], bytes_max)
    if new is None:
        return None
    store(keyspace, arguments[1], new, b"json.merge")
    return OK


def _merged(matches: Matches, patch: bytes, bytes_max: int) -> Incremental[Node]:
    old, at = matches.root, 0
    depth = yield from depth_of_deepest(matches.nodes)
    patch = yield from canonical(patch, bytes_max, DEPTH_MAX - depth)
    spans = yield from outermost(matches.nodes, False)
    matches.budget.spend((len(spans) - 1) * (len(patch) // _PATCH_BYTES_PER_STEP))
    output = Revision(old, max(bytes_max, old.size))
    for begin, end, _ in draining(spans):
        output.copy(old.source, at, begin)
        yield from merge(old.child(begin, begin, end), root_of(patch), output)
        at = end
    output.copy(old.source, at, old.end)
    return (yield from output.finishing())


@command(b"JSON.DEL", -2, WRITE, "8.0.0", "Deletes the JSON values at a path.", PER_DOCUMENT,
         access=_access, traits=Trait.REMOVES, growth=None)  # fmt: skip
@command(b"JSON.FORGET", -2, WRITE, "8.0.0", "Deletes the JSON values at a path, like JSON.DEL.",
         PER_DOCUMENT, access=_access, traits=Trait.REMOVES, growth=None)  # fmt: skip
@incremental
def json_del(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """JSON.DEL key [path]. Deleting the root deletes the key."""
    key, path = arguments[1], last_path(arguments)
    if not is_taken(keyspace, key, now_ms):
        return 0
    if path.is_root:
        keyspace.remove(key, b"json.del")
        return 1
    matches = yield from take_matches(keyspace, key, path, now_ms)
    matches.edits, count = yield from removals(matches.root.source, matches.nodes)
    yield from matches.saving(keyspace, key, b"json.del")
    return count


@command(b"JSON.CLEAR", -2, WRITE, "8.0.0",
         "Empties the arrays and objects at a path, and sets numbers to 0.", PER_DOCUMENT,
         access=_access, traits=Trait.REMOVES, growth=None)  # fmt: skip
@incremental
def json_clear(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """JSON.CLEAR key [path]. Returns how many values have changed."""
    matches = yield from take_matches(keyspace, arguments[1], last_path(arguments), now_ms)
    changing: list[Node] = []
    for node in draining(matches.nodes):
        if node.has_children or (node.is_number and node.number() != 0):
            changing.append(node)
        yield 2
    spans = yield from outermost(changing, False)
    for begin, end, _ in draining(spans):
        empty = {b"[": b"[]", b"{": b"{}"}.get(matches.root.source[begin : begin + 1], b"0")
        matches.edits.append((begin, end, empty))
        yield 2
    count = len(matches.edits)
    yield from matches.saving(keyspace, arguments[1], b"json.clear")
    return count
