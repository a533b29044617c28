"""The options of SCAN."""

from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.types.registry import TYPES
from rafter_kv.results import NOT_AN_INTEGER, SYNTAX_ERROR, Arguments

SCAN_COUNT_DEFAULT = 10
SCAN_COUNT_MAX = 10_000
"""The most keys that one SCAN examines per group, regardless of COUNT, to bound its pause."""


class ScanOptions:
    """The MATCH, COUNT and TYPE options of SCAN."""

    __slots__ = ("keys_count", "pattern", "type_name")

    def __init__(self) -> None:
        self.keys_count = SCAN_COUNT_DEFAULT
        self.pattern = b"*"
        self.type_name = ""
        """In lower case; "" for all."""


def scan_options(arguments: Arguments) -> ScanOptions | str:
    """Return the options of a SCAN, or an error. The last of a repeated option wins."""
    if len(arguments) % 2:
        return SYNTAX_ERROR
    options = ScanOptions()
    for at in range(2, len(arguments), 2):
        value = arguments[at + 1]
        match arguments[at].upper():
            case b"COUNT":
                number = parse_integer(value)
                if number is None:
                    return NOT_AN_INTEGER
                if number < 1:
                    return SYNTAX_ERROR
                options.keys_count = min(number, SCAN_COUNT_MAX)
            case b"MATCH":
                options.pattern = value
            case b"TYPE":
                name = value.lower().decode("latin-1")
                options.type_name = next((each for each in TYPES if each.lower() == name), name)
            case _:
                return SYNTAX_ERROR
    return options
