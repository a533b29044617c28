"""The registered kinds of group state. Only `register` changes these tables."""

from typing import Final

from rafter_core.features import FEATURE_LEVEL, FEEDS_LEVEL
from rafter_kv.data.state.kinds.basic import FEEDS, LIBRARIES, SCRIPTS
from rafter_kv.data.state.kinds.indexes import ALIASES, INDEXES
from rafter_kv.data.state.kinds.state_kind import StateKind

STATE_KINDS: Final[dict[str, StateKind]] = {}
"""By name, in the order in which they are saved, sent and restored."""
BY_FRAME: Final[dict[int, StateKind]] = {}
BY_RECORD: Final[dict[int, StateKind]] = {}

CODE_MIN: Final = 32
"""Lower numbers of frames and records are for keys, sessions and the kinds up to level 3."""


def register(kind: StateKind) -> None:
    """Add a kind. Raises ValueError, and changes nothing, if it collides with another."""
    fault = _fault(kind)
    if fault:
        raise ValueError(f"the group state {kind.name!r} cannot be registered: {fault}")
    STATE_KINDS[kind.name] = BY_FRAME[kind.frame] = BY_RECORD[kind.record] = kind


def _fault(kind: StateKind) -> str:
    if kind.name in STATE_KINDS or kind.frame in BY_FRAME or kind.record in BY_RECORD:
        return "another kind has its name, frame or record"
    if kind.level > FEATURE_LEVEL:
        return f"this version supports feature levels up to {FEATURE_LEVEL}"
    if kind.level > FEEDS_LEVEL and min(kind.frame, kind.record) < CODE_MIN:
        return f"its frame and record must be at least {CODE_MIN}"
    return ""


register(FEEDS)
register(SCRIPTS)
register(LIBRARIES)
register(INDEXES.kind)
register(ALIASES.kind)
