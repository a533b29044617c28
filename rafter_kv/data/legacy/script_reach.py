"""Decides whether a logged script of feature level 1 provably touches only its KEYS.

Such a script needs only the locks of those keys. Any other needs those of all keys of its group.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.state.scripts import script_name

if TYPE_CHECKING:
    from rafter_kv.results import Arguments

SCRIPTS: Final = frozenset((b"EVAL", b"EVALSHA", b"EVAL_RO", b"EVALSHA_RO"))
_WITH_SOURCE: Final = (b"EVAL", b"EVAL_RO")
_KNOWN_MAX: Final = 10_000

_NOT_CODE: Final = re.compile(
    rb"""--\[(=*)\[.*?(?:\]\1\]|\Z)|--[^\n]*"""
    rb"""|'(?:\\.|[^'\\])*'?|"(?:\\.|[^"\\])*"?"""
    rb"""|\[(=*)\[.*?(?:\]\2\]|\Z)""",
    re.DOTALL,
)
"""Comments and strings."""
_BINDING: Final = (
    rb"\blocal\s+(%b)\s*=\s*KEYS\s*\[\s*\w+\s*\](?!\s*(?:[^\w\s;]|and\b|or\b))"
    rb"|\bfor\s+\w+\s*,\s*(%b)\s+in\s+ipairs\s*\(\s*KEYS\s*\)\s*do\b"
)
"""Matches the assignment of an element of KEYS to a variable."""
_ANY_BINDING: Final = re.compile(_BINDING % (rb"[A-Za-z_]\w*", rb"[A-Za-z_]\w*"))
_ARGUMENT: Final = (
    rb"(redis\s*\.\s*p?call\s*\(\s*(['\"])\w+\2\s*,(?:\s*(?:\w+|KEYS\s*\[[^\[\]]+\])\s*,)*\s*)"
    rb"%b(?=\s*[,)])"
)
_NAMED_BYTES_MAX: Final = 4096
_NAMES_MAX: Final = 16
_USES_MAX: Final = 4
"""Uses of a variable in one call. Larger scripts are not analysed, to bound the time."""
_ALL_KEYS: Final = re.compile(rb"\bunpack\s*\(\s*KEYS\s*\)(?=\s*\))")

_KEY: Final = rb"\s*KEYS\s*\[[^\[\]]+\]\s*"
_CALL: Final = re.compile(rb"redis\s*\.\s*p?call\s*\(\s*(['\"])(\w+)\1\s*(,%b)?([,)])" % _KEY)
_MORE_KEYS: Final = re.compile(rb"(?:%b,)*%b\)" % (_KEY, _KEY))
_HARMLESS: Final = re.compile(
    rb"redis\s*\.\s*(?:error_reply|status_reply|sha1hex|log|LOG_\w+|setresp|replicate_commands)\b"
)
_DOUBTFUL: Final = re.compile(rb"\bredis\b|\b_G\b|\bload|KEYS\s*\[[^\[\]]+\]\s*=[^=]|KEYS\s*[,=)]")
_WITHOUT_KEYS: Final = (b"TIME", b"PING", b"ECHO", b"PUBLISH")

_known: dict[bytes, bool] = {}
"""By source and by name, whether a script touches nothing but KEYS."""


def touches_only_keys(command: Arguments) -> bool:
    """Return whether a script is known to touch no other keys than it declares."""
    if command[0] not in SCRIPTS:
        return False  # functions are not analyzed
    script = _script_of(command)
    found = _known.get(script)
    if found is None:
        # An unknown name is classified after the script has run.
        found = command[0] in _WITH_SOURCE and learn(script_name(script), script)
    return found


def _script_of(command: Arguments) -> bytes:
    return command[1] if command[0] in _WITH_SOURCE else command[1].lower()


def learn(name: bytes, source: bytes) -> bool:
    """Analyze a script's source; return whether it accesses only KEYS."""
    if name in _known and source in _known:
        return _known[name]
    if len(_known) >= _KNOWN_MAX:
        _known.clear()
    code = _NOT_CODE.sub(_without_comment, source)
    found = _known[name] = _known[source] = _touches_only_keys(code)
    return found


def _touches_only_keys(source: bytes) -> bool:
    source = _with_keys_in_place(source)
    for match in _CALL.finditer(source):
        _, name, key, end = match.groups()
        spec = DATA_COMMANDS.get(name.upper())
        if spec is None or spec.find_keys is not None or spec.find_patterns is not None:
            if name.upper() not in _WITHOUT_KEYS:
                return False
            continue
        if key is None or spec.first_key != 1:
            return False
        has_others = spec.last_key != 1 and end != b")"
        if has_others and not _MORE_KEYS.match(source, match.end()):
            return False
    rest = _HARMLESS.sub(b"", _CALL.sub(b"", source))
    return _DOUBTFUL.search(rest) is None


def _without_comment(match: re.Match[bytes]) -> bytes:
    return b" " if match[0].startswith(b"--") else match[0]


def _with_keys_in_place(source: bytes) -> bytes:
    """Replace variables that only stand for one of KEYS, as arguments of commands, by KEYS[1]."""
    if len(source) > _NAMED_BYTES_MAX:
        return source
    source = _ALL_KEYS.sub(b"KEYS[1]", source)
    names = dict.fromkeys([one or other for one, other in _ANY_BINDING.findall(source)])
    for name in [*names][:_NAMES_MAX]:
        replaced = re.sub(_BINDING % (name, name), b" ", source)
        for _ in range(_USES_MAX):
            replaced = re.sub(_ARGUMENT % name, rb"\1KEYS[1]", replaced)
        if not re.search(rb"\b%b\b" % name, replaced):
            source = replaced
    return source
