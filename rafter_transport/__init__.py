"""rafter_transport: carries items between processes, and does not know what they mean.

`rafter_transport.public` has the exported names. It is loaded when one of them is first used: the
supervisor makes links before it forks, and must not load an event loop for that.
"""

from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

from rafter_core import release as _release

_release.require_supported_platform()

if TYPE_CHECKING:
    from rafter_transport.public import *  # noqa: F403


def __getattr__(name: str) -> Any:  # noqa: ANN401 - each name has its own type
    """Return a public name, or the list of them as `__all__`."""
    # `from rafter_transport import ring` asks for the attribute first, and then for the module.
    if not name.startswith("_") and find_spec(f"{__name__}.{name}") is None:
        exported = vars(import_module(f"{__name__}.public"))
        if name in exported:
            return exported[name]
    elif name == "__all__":
        return [each for each in vars(import_module(f"{__name__}.public")) if each[0] != "_"]
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
