"""The function libraries of a group. Each replica runs their code to register the functions."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from rafter_kv.data.algorithms.patterns import compile_pattern
from rafter_kv.data.lua_runtime.calls import TickLimit
from rafter_kv.data.lua_runtime.program import (
    SOURCE_BYTES_MAX,
    CompileError,
    Function,
    Program,
    SourceCache,
)
from rafter_kv.data.lua_runtime.runtime import load_library
from rafter_kv.data.lua_runtime.sources import FLAGS, read_library
from rafter_kv.data.rdb.checksum import crc64
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.payload import INFLATED_BYTES_MAX, format_level, is_known, version_of
from rafter_kv.data.rdb.primitives import read_string, write_length
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.types import REDIS_7_0
from rafter_kv.data.state.scripts import SCRIPT_BYTES_MAX
from rafter_kv.results import (
    MAP,
    OK,
    SET,
    Arguments,
    CommandError,
    Result,
    printable,
    unfit_subcommand,
)

if TYPE_CHECKING:
    from rafter_kv.data.state.scripts import ScriptStore

LIBRARIES_MAX: Final = 1000
_LOAD_TICKS_MAX: Final = 5000
_RELOAD_TICKS_MAX: Final = 20 * _LOAD_TICKS_MAX
"""Tick counts vary a little, and a library that one node has accepted must load on all."""
_LOAD_TIMEOUT: Final = "-ERR Error registering functions: ERR FUNCTION LOAD timeout"
_DUMPED: Final = 245
"""The opcode of a function library in RDB files, since Redis 7.0."""
_FOOTER_BYTES: Final = 10
_BAD_FOOTER: Final = "-ERR DUMP payload version or checksum are wrong"
_BAD_PAYLOAD: Final = "-ERR failed loading the given functions payload"


class Library(NamedTuple):
    """A library of functions."""

    name: bytes
    source: bytes
    code: bytes
    functions: dict[bytes, Function]


Tick: TypeAlias = Callable[[], None]
Index: TypeAlias = dict[bytes, tuple[Library, Function]]
"""Functions by their names in lower case."""


class LibraryLoader:
    """Learns the functions of libraries by running their code, and caches the result.

    `register` has the contract of `load_library`.
    """

    def __init__(self, register: Callable[[bytes, Tick], tuple[bytes, list[Function]]]) -> None:
        self._register = register
        self._known: SourceCache[Library] = SourceCache(2 * LIBRARIES_MAX, 4 * SCRIPT_BYTES_MAX)
        self._indexed: tuple[dict[bytes, bytes], Index] = {}, {}

    def index(self, libraries: dict[bytes, bytes]) -> Index:
        """Return the functions of stored libraries. Each call of a function asks for them."""
        known, index = self._indexed
        if known is not libraries and known != libraries:
            index = {
                name.lower(): (library, function)
                for library in map(self.stored, libraries.values())
                for name, function in library.functions.items()
            }
        self._indexed = libraries, index
        return index

    def stored(self, source: bytes) -> Library:
        """Return a library that was accepted before."""
        return self._known.get(source) or self.load(
            source, TickLimit(_RELOAD_TICKS_MAX, _LOAD_TIMEOUT, None).tick
        )

    def load(self, source: bytes, tick: Tick) -> Library:
        """Return the library with this source. Raises CommandError, and what `tick` raises."""
        library = self._known.get(source)
        if library is None:
            if len(source) > SOURCE_BYTES_MAX:
                raise CommandError(f"-ERR a library has at most {SOURCE_BYTES_MAX >> 20} MiB")
            name, text = read_library(source)
            try:
                code, functions = self._register(text, tick)
            except CompileError as error:
                raise CommandError(f"-ERR {printable(error.text)}") from error
            library = Library(name, source, code, {each.name: each for each in functions})
            self._known.add(source, library, len(source) + len(code))
        return library


_LOADER: Final = LibraryLoader(load_library)


class Functions:
    """The functions of one group by name, in any case, as its `ScriptStore` has them."""

    __slots__ = ("_loader", "_store")

    def __init__(self, store: ScriptStore, loader: LibraryLoader = _LOADER) -> None:
        self._loader = loader
        self._store = store

    def find(self, name: bytes) -> tuple[Library, Function] | None:
        """Return a function with its library, None if it is not here."""
        return self._all().get(name.lower())

    def program(self, name: bytes) -> Program | None:
        """Return a function for `run_script`, None if it is not here."""
        found = self.find(name)
        if found is None:
            return None
        library, function = found
        return Program(function.name, library.source, function.flags, library.code, True)

    def execute(self, arguments: Arguments, tick: Tick | None = None) -> Result:
        """Execute a subcommand of FUNCTION, which is at [0] with its full name.

        `tick` is called as in `ScriptCalls` while new libraries load, before anything changes.
        Raises CommandError, ScriptStopped at the memory limit, and what `tick` raises.
        """
        match arguments[0]:
            case b"FUNCTION|LOAD":
                return self._load(arguments, tick)
            case b"FUNCTION|DELETE":
                if arguments[2] not in self._store.libraries:
                    return "-ERR Library not found"
                sources = dict(self._store.libraries)
                del sources[arguments[2]]
                self._store.set_libraries(sources)
                return OK
            case b"FUNCTION|FLUSH":
                if len(arguments) > 3:
                    return unfit_subcommand("FUNCTION", arguments[1])
                if arguments[2:] and not is_flush_mode(arguments[2]):
                    return "-ERR FUNCTION FLUSH only supports SYNC|ASYNC option"
                self._store.set_libraries({})
                return OK
            case b"FUNCTION|LIST":
                return self._list(arguments)
            case b"FUNCTION|DUMP":
                return self.dump()
            case b"FUNCTION|RESTORE":
                return self._restore(arguments, tick)
        assert arguments[0] == b"FUNCTION|STATS", "that is all of them"
        counts: Result = [
            MAP,
            *(b"libraries_count", len(self._store.libraries)),
            *(b"functions_count", len(self._all())),
        ]
        return [MAP, b"running_script", None, b"engines", [MAP, b"LUA", counts]]

    def _new(self, source: bytes, tick: Tick | None) -> Library:
        return self._loader.load(source, TickLimit(_LOAD_TICKS_MAX, _LOAD_TIMEOUT, tick).tick)

    def _all(self) -> Index:
        return self._loader.index(self._store.libraries)

    def _load(self, arguments: Arguments, tick: Tick | None) -> Result:
        *options, source = arguments[2:]
        for option in options:
            if option.upper() != b"REPLACE":
                return f"-ERR Unknown option given: {printable(option)}"
        library = self._new(source, tick)
        if library.name in self._store.libraries and not options:
            return f"-ERR Library '{printable(library.name)}' already exists"
        self._join([library])
        return library.name

    def _join(self, libraries: list[Library]) -> None:
        """Add libraries, replacing those with the same names. Raises CommandError."""
        sources = dict(self._store.libraries)
        replaced = {library.name for library in libraries}
        taken = {name for name, (library, _) in self._all().items() if library.name not in replaced}
        for library in libraries:
            names = {name.lower(): name for name in library.functions}
            for folded, name in names.items():
                if folded in taken:
                    raise CommandError(f"-ERR Function {printable(name)} already exists")
            taken |= names.keys()
            sources[library.name] = library.source
        self._set(sources)

    def _set(self, sources: dict[bytes, bytes]) -> None:
        if len(sources) > LIBRARIES_MAX or sum(map(len, sources.values())) > SCRIPT_BYTES_MAX:
            raise CommandError(
                f"-ERR there is room for {LIBRARIES_MAX} libraries of "
                f"{SCRIPT_BYTES_MAX >> 20} MiB together"
            )
        self._store.set_libraries(sources)

    def _list(self, arguments: Arguments) -> Result:
        has_code = False
        pattern: bytes | None = None
        remaining = iter(arguments[2:])
        for argument in remaining:
            option = argument.upper()
            if option == b"WITHCODE" and not has_code:
                has_code = True
            elif option == b"LIBRARYNAME" and pattern is None:
                pattern = next(remaining, None)
                if pattern is None:
                    return "-ERR library name argument was not given"
            else:
                return f"-ERR Unknown argument {printable(argument)}"
        # Names match whatever their case.
        libraries = [*map(self._loader.stored, self._store.libraries.values())]
        if pattern is not None:
            matches = compile_pattern(pattern.lower())
            libraries = [library for library in libraries if matches(library.name.lower())]
        return [_described(library, has_code) for library in libraries]

    def add(self, payload: bytes) -> None:
        """Add the libraries of another group, as `dump` returned them there."""
        if payload:
            self._join([self._loader.stored(source) for source in _restored(payload)])

    def dump(self) -> bytes:
        """Return all libraries, as Redis does."""
        chunks: list[bytes] = []
        for source in self._store.libraries.values():
            chunks += (bytes((_DUMPED,)), write_length(len(source)), source)
        payload = b"".join(chunks) + REDIS_7_0.to_bytes(2, "little")
        return payload + crc64(payload).to_bytes(8, "little")

    def _restore(self, arguments: Arguments, tick: Tick | None) -> Result:
        if len(arguments) > 4:
            return unfit_subcommand("FUNCTION", arguments[1])
        policy = arguments[3].upper() if len(arguments) > 3 else b"APPEND"
        if policy not in (b"APPEND", b"REPLACE", b"FLUSH"):
            return (
                "-ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE."
            )
        if tick is None and format_level(arguments[2]) > 1:  # from the log: level 1 refused it
            raise CommandError(_BAD_FOOTER)
        libraries = [self._new(source, tick) for source in _restored(arguments[2])]
        if policy == b"FLUSH":
            before = dict(self._store.libraries)
            self._store.set_libraries({})
            try:
                self._join(libraries)
            except CommandError:
                self._store.set_libraries(before)
                raise
            return OK
        for library in libraries:
            if policy == b"APPEND" and library.name in self._store.libraries:
                return f"-ERR Library {printable(library.name)} already exists"
        self._join(libraries)
        return OK


def is_flush_mode(argument: bytes) -> bool:
    """Return whether an argument is one of SYNC and ASYNC, which are the same here."""
    return argument.upper() in (b"SYNC", b"ASYNC")


def _described(library: Library, has_code: bool) -> Result:
    functions: list[Result] = [
        [
            MAP,
            *(b"name", function.name),
            *(b"description", function.description),
            b"flags",
            [SET, *[f"+{flag.decode()}" for flag in FLAGS if flag in function.flags]],
        ]
        for function in library.functions.values()
    ]
    code: list[Result] = [b"library_code", library.source] if has_code else []
    return [
        MAP, b"library_name", library.name, b"engine", b"LUA", b"functions", functions, *code,
    ]  # fmt: skip


def _restored(payload: bytes) -> list[bytes]:
    """Return the library sources in a FUNCTION DUMP payload of rafter or Redis."""
    body_bytes = len(payload) - _FOOTER_BYTES
    if (
        body_bytes < 0
        or not is_known(version_of(payload))
        or crc64(memoryview(payload)[:-8]) != int.from_bytes(payload[-8:], "little")
    ):
        raise CommandError(_BAD_FOOTER)
    source = Source(payload[:body_bytes], inflated_bytes_max=INFLATED_BYTES_MAX)
    sources: list[bytes] = []
    try:
        while source.offset < body_bytes:
            if source.take_byte() != _DUMPED:
                raise CommandError("-ERR given type is not a function")
            sources.append(read_string(source))
    except RdbError as error:
        raise CommandError(_BAD_PAYLOAD) from error
    return sources
