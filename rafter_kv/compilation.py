"""Reports whether the mypyc-compiled modules are in use.

They are compiled together or not at all, and this module is one of them.
"""

import sys
from types import BuiltinFunctionType
from typing import Final

FINDER: Final = "_rafter_compiled"
"""The module of an editable install that checks compiled modules against their sources."""


def is_compiled() -> bool:
    """Return whether the compiled modules run."""
    own: object = is_compiled
    return isinstance(own, BuiltinFunctionType)


def describe() -> str:
    """Return "compiled", or "interpreted" and why."""
    if is_compiled():
        return "compiled"
    finder = getattr(sys.modules.get(FINDER), "FINDER", None)
    reason = getattr(finder, "reason", "") or "it was installed without compiled modules"
    return f"interpreted: {reason}"
