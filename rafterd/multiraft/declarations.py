"""How a setting is declared: as one field of a `Section`.

The annotation has the type, the range (`msgspec.Meta`) and the markers of this module. The field's
docstring is its help. Checks, flags, environment variables, CONFIG GET and SET, reloading and the
reference (`make docs`) derive from that.
"""

import enum
from collections.abc import Callable
from typing import Annotated, Any, NamedTuple, get_args

import msgspec
from msgspec import Meta

from rafter_core.features import FEATURE_LEVEL
from rafterd.multiraft.address import ADDRESS_FORM, MEMBER_FORM, Address, check_host, parse_member


class Section(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A table of the configuration."""


class Change(enum.Enum):
    """How a new value takes effect. The default is RESTART."""

    NEVER = "fixed at first start"
    RESTART = "restart"
    RELOAD = "SIGHUP"


class Flag(NamedTuple):
    """An option of `rafterd`. Without `metavar` it is a switch, which settings may share."""

    name: str
    metavar: str = ""


class Variable(NamedTuple):
    """A second, shorter environment variable."""

    name: str


class Since(NamedTuple):
    """The feature level of the first version that has the setting."""

    level: int


class Form(NamedTuple):
    """The syntax of a value, or of each item of a list. `parse` raises ValueError."""

    allowed: str
    parse: Callable[[str], object]


class Redis(NamedTuple):
    """The name in CONFIG GET. Its value is that of the setting times `scale`.

    With `is_mutable`, CONFIG SET changes it on all nodes, and SIGHUP on one. `parse` replaces the
    conversion that the type implies, and raises ValueError.
    """

    name: str
    is_mutable: bool = True
    scale: int = 1
    parse: Callable[[str], object] | None = None


class Declaration:
    """One setting, as its field declares it."""

    def __init__(self, section: str, field: msgspec.structs.FieldInfo) -> None:
        markers = {type(marker): marker for marker in get_args(field.type)}
        self.section, self.name, self.type = section, field.name, field.type
        self.key = f"{section}.{field.name}"
        self.variable = f"RAFTERD_{section}__{field.name}".upper()
        self.alias: Variable | None = markers.get(Variable)
        self.is_new: bool = markers.get(Since) == Since(FEATURE_LEVEL)
        """The previous version refuses its key, so generated files have it as a comment."""
        self.flag: Flag | None = markers.get(Flag)
        self.form: Form | None = markers.get(Form)
        self.redis: Redis | None = markers.get(Redis)
        is_mutable = self.redis is not None and self.redis.is_mutable
        self.change: Change = markers.get(Change, Change.RELOAD if is_mutable else Change.RESTART)

    def value(self, config: Section) -> Any:  # noqa: ANN401 - of the setting's type
        """Return the value of this setting in a whole configuration."""
        return getattr(getattr(config, self.section), self.name)


def _check_path(text: str) -> None:
    if "\0" in text:
        raise ValueError("it contains a NUL character")


PATH = Form("a path", _check_path)
ADDRESS = Form(ADDRESS_FORM, Address.parse)
MEMBER = Form(MEMBER_FORM, parse_member)
Count = Annotated[int, Meta(ge=1, le=1 << 20)]
Bytes = Annotated[int, Meta(ge=1024, le=1 << 40)]
Seconds = Annotated[float, Meta(ge=0.01, le=86400)]
File = Annotated[str, Meta(max_length=1024), PATH]
Host = Annotated[str, Meta(max_length=253), Form("a host name or IP address", check_host)]
