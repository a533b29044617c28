"""The stateless parts of the Lua API of Redis: argument checks, constants and doubles."""

from __future__ import annotations

import struct
from collections.abc import Sequence
from hashlib import sha1
from math import copysign, inf, isinf, isnan
from typing import Final

from rafter_kv.data.commands.arguments import integer_text
from rafter_kv.data.lua_runtime.conversion import LuaValue
from rafter_kv.data.state.keyspace import LEVEL_3_VALUE_BYTES_MAX
from rafter_kv.resp.double_text import double_text
from rafter_kv.results import STRING_TOO_LONG
from rafter_kv.version import REDIS_VERSION

NO_ARGUMENTS: Final = "-ERR Please specify at least one argument for this redis lib call"
WRONG_ARGUMENTS: Final = "-ERR Lua redis lib command arguments must be strings or integers"
CONSTANTS: Final[dict[bytes, LuaValue]] = {
    b"LOG_DEBUG": 0,
    b"LOG_VERBOSE": 1,
    b"LOG_NOTICE": 2,
    b"LOG_WARNING": 3,
    b"REPL_NONE": 0,
    b"REPL_AOF": 1,
    b"REPL_SLAVE": 2,
    b"REPL_REPLICA": 2,
    b"REPL_ALL": 3,
    b"REDIS_VERSION": REDIS_VERSION.encode(),
    b"REDIS_VERSION_NUM": int("".join(f"{int(part):02x}" for part in REDIS_VERSION.split(".")), 16),
}


class ScriptError(Exception):
    """A command of a script has failed. `line` is the error line."""

    def __init__(self, line: str) -> None:
        super().__init__(line)
        self.line = line


def to_command(
    arguments: list[LuaValue], bytes_max: int = LEVEL_3_VALUE_BYTES_MAX
) -> list[bytes] | str:
    """Convert the arguments of redis.call to a command in place and return it, or an error."""
    if not arguments:
        return NO_ARGUMENTS
    for at in range(len(arguments)):
        argument: object = arguments[at]
        if isinstance(argument, bytes):
            if len(argument) > bytes_max:
                return STRING_TOO_LONG
        elif (text := to_text(argument)) is None:
            return WRONG_ARGUMENTS
        else:
            arguments[at] = text
    return arguments


def to_text(value: LuaValue) -> bytes | None:
    """Return a string or a number of Lua as text, None for anything else."""
    if type(value) is bytes:
        return value
    if type(value) is int:
        return integer_text(value)
    return double_text(value) if type(value) is float else None


def sha1hex(*arguments: LuaValue) -> bytes:
    """redis.sha1hex: return the checksum of a text."""
    if len(arguments) != 1:
        raise ScriptError("-ERR wrong number of arguments")
    return sha1(to_text(arguments[0]) or b"", usedforsecurity=False).hexdigest().encode()


def set_repl(*arguments: LuaValue) -> None:
    """redis.set_repl: check the argument and do nothing, since every write is replicated."""
    if len(arguments) != 1:
        raise ScriptError("-ERR redis.set_repl() requires two arguments.")
    if arguments[0] not in (0, 1, 2, 3):
        raise ScriptError(
            "-ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE."
        )


def read_protocol(arguments: Sequence[LuaValue]) -> int:
    """Return the RESP version that redis.setresp asks for. Raises ScriptError."""
    if len(arguments) != 1:
        raise ScriptError("-ERR redis.setresp() requires one argument.")
    if arguments[0] not in (2, 3):
        raise ScriptError("-ERR RESP version must be 2 or 3.")
    return int(arguments[0])


def read_log_line(arguments: Sequence[LuaValue]) -> tuple[int, bytes]:
    """Return the level and the text that redis.log was given. Raises ScriptError."""
    if len(arguments) < 2:
        raise ScriptError("-ERR redis.log() requires two arguments or more.")
    level = arguments[0]
    if type(level) is not int and type(level) is not float:
        raise ScriptError("-ERR First argument must be a number (log level).")
    if not 0 <= level < 4:
        raise ScriptError("-ERR Invalid debug level.")
    texts = [to_text(argument) for argument in arguments[1:]]
    return int(level), b" ".join([text for text in texts if text is not None])


def pack_double(value: float, size: int, is_big: bool, is_minus_zero: bool) -> bytes:
    """Return a double in 4 or 8 bytes."""
    if is_minus_zero:
        value = -0.0
    form = (">" if is_big else "<") + ("f" if size == 4 else "d")
    try:
        return struct.pack(form, value)
    except OverflowError:
        return struct.pack(form, copysign(inf, value))


def pack_short_double(value: float) -> bytes:
    """Return a double as MessagePack: in 4 bytes if these hold it."""
    if not isnan(value):
        text = pack_double(value, 4, True, False)
        if isinf(value) or struct.unpack(">f", text)[0] == value:
            return b"\xca" + text
    return b"\xcb" + struct.pack(">d", value)


def unpack_double(text: bytes, is_big: bool) -> float:
    """Return the double in 4 or 8 bytes."""
    form = (">" if is_big else "<") + ("f" if len(text) == 4 else "d")
    value: float = struct.unpack(form, text)[0]
    return value
