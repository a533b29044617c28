"""The sources of settings: the configuration file and the environment.

Both add a message to `problems` for each value that cannot be used, and go on.
"""

from __future__ import annotations

import difflib
import json
import re
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from rafter_kv.terminal.inputs import is_of_others, misspelt
from rafterd.config.schema import NOT_SHOWN, SECTIONS, SETTINGS, is_secret

ENVIRONMENT_PREFIX = "RAFTERD_"
FILE_BYTES_MAX = 1 << 20

_ALIASES = {each.alias.name: key for key, each in SETTINGS.items() if each.alias}
_REDIS_NAMES = {each.redis.name: key for key, each in SETTINGS.items() if each.redis} | {
    "aclfile": "client.acl_file",
    "bind": "client.listen",
    "loglevel": "log.level",
    "maxclients": "client.connections_max",
    "port": "client.listen",
    "tls-ca-cert-file": "client.tls_ca",
    "tls-cert-file": "client.tls_certificate",
    "tls-key-file": "client.tls_key",
}
"""The key that replaces each directive of redis.conf."""
_SIMILAR_PREFIX = re.compile(r"raft[a-z]*_[a-z]+__[a-z]", re.IGNORECASE)

_POSITION = re.compile(r" \(at line (\d+), (column \d+)\)$")
_REDIS_DIRECTIVE = re.compile(r"\s*([A-Za-z][\w-]*)(?!.*\s=)\s+[^\s#]", re.ASCII)


class Setting(NamedTuple):
    """One value as it was read, and its origin as error messages name it."""

    value: object
    origin: str
    is_text: bool
    """Whether the value is text from the environment or a flag, still without its type."""


def read_file(path: Path, problems: list[str]) -> dict[str, Setting]:
    """Return the settings of a TOML file, by section.key."""
    try:
        with path.open("rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        problems.append(f"{path}: cannot be read: {error.strerror}")
        return {}
    if len(data) > FILE_BYTES_MAX:
        problems.append(
            f"{path}: is larger than {FILE_BYTES_MAX} bytes, the limit for a configuration file"
        )
        return {}
    try:
        text = data.decode("utf-8-sig")
        document = parse_toml(text)
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        problems.append(f"{path}:{line}: is not UTF-8: save the file as UTF-8")
        return {}
    except TomlTextError as error:
        place = path if error.line is None else f"{path}:{error.line}"
        problems.append(f"{place}: is not valid TOML: {error}")
        return {}
    lines = _key_lines(text)
    settings: dict[str, Setting] = {}
    for section, content in document.items():
        origin = _file_origin(path, lines, section)
        if not isinstance(content, dict):
            hint = None if section in SECTIONS else key_hint(section)
            fault = f"found {show_value(section, content)}; allowed: a section"
            if hint is not None:
                fault = f"it is outside any section; {hint}"
            problems.append(f"{origin}: {section}: {fault}")
            continue
        if section not in SECTIONS:
            problems.append(f"{origin}: [{section}]: unknown section{section_hint(section)}")
            continue
        for name, value in content.items():
            key = f"{section}.{name}"
            settings[key] = Setting(value, _file_origin(path, lines, key), is_text=False)
    return settings


def read_environment(environment: Mapping[str, str], problems: list[str]) -> dict[str, Setting]:
    """Return the settings of the variables RAFTERD_SECTION__KEY, and aliases, by section.key."""
    settings = {
        key: Setting(environment[variable], f"environment {variable}", is_text=True)
        for variable, key in _ALIASES.items()
        if variable in environment
    }
    for variable, text in sorted(environment.items()):
        section, separator, name = variable.removeprefix(ENVIRONMENT_PREFIX).partition("__")
        if not (variable.startswith(ENVIRONMENT_PREFIX) and separator):
            continue
        if is_of_others(variable.removeprefix(ENVIRONMENT_PREFIX), text):
            continue
        section, name = section.lower(), name.lower()
        if section not in SECTIONS:
            problems.append(
                f"environment {variable}: unknown section {section!r}{section_hint(section)}"
            )
            continue
        settings[f"{section}.{name}"] = Setting(text, f"environment {variable}", is_text=True)
    return settings


def ignored_variables(environment: Mapping[str, str]) -> list[str]:
    """Return a warning for each variable that looks like a rafterd setting but has no effect."""
    known = [f"{ENVIRONMENT_PREFIX}CONFIG", *(setting.variable for setting in SETTINGS.values())]
    known += _ALIASES
    sentences = []
    for variable, near in misspelt(environment, ENVIRONMENT_PREFIX, known):
        if "__" not in variable:  # a variable with __ was read, or refused
            hint = f"did you mean {near}?" if near else f"keys are {ENVIRONMENT_PREFIX}SECTION__KEY"
            sentences.append(f"the environment variable {variable} is ignored; {hint}")
    for variable in sorted(environment):
        # For example RAFTER_NODE__ID and rafterd_node__id.
        if _SIMILAR_PREFIX.match(variable) and not variable.startswith(ENVIRONMENT_PREFIX):
            for meant in difflib.get_close_matches(variable.upper(), known, 1, 0.8):
                hint = f"did you mean {meant}?"
                sentences.append(f"the environment variable {variable} is ignored; {hint}")
    return sentences


def section_hint(name: str) -> str:
    """Return the end of an error message: which section an unknown name may mean."""
    near = difflib.get_close_matches(name, SECTIONS, 1)
    if near:
        return f"; did you mean [{near[0]}]?"
    return f"; known: {', '.join(SECTIONS)}"


def key_hint(name: str) -> str | None:
    """Return the end of an error message: the keys that have a name, in any section or in Redis."""
    plain = name.lower().replace("-", "_")
    keys = [key for key, each in SETTINGS.items() if each.name == plain]
    replacement = _REDIS_NAMES.get(plain.replace("_", "-"))
    if not keys and replacement is not None:
        keys = [replacement]
    return f"did you mean {' or '.join(keys)}?" if keys else None


def show_value(key: str, value: object) -> str:
    """Return a value as error messages show it: short, and never a password."""
    if is_secret(key):
        return NOT_SHOWN
    text = json.dumps(value, ensure_ascii=False) if isinstance(value, str) else repr(value)
    return text if len(text) <= 120 else text[:117] + "…"


def _file_origin(path: Path, lines: dict[str, int], key: str) -> str:
    return f"{path}:{lines[key]}" if key in lines else str(path)


def _key_lines(text: str) -> dict[str, int]:
    """Return the line of each section and key, for messages; unusual notation is not found."""
    lines: dict[str, int] = {}
    section = ""
    for number, line in enumerate(text.split("\n"), start=1):
        if header := re.match(r"\s*\[\s*([A-Za-z0-9_-]+)\s*\]", line):
            section = header[1]
            lines.setdefault(section, number)
        elif assignment := re.match(r"\s*([A-Za-z0-9_.-]+)\s*=", line):
            name = assignment[1]
            lines.setdefault(f"{section}.{name}" if section else name, number)
    return lines


class TomlTextError(ValueError):
    """The text is not valid TOML. `line` is the line of the error, None if that is not known.

    The messages never contain a value, as that may be a password.
    """

    def __init__(self, message: str, line: int | None) -> None:
        super().__init__(message)
        self.line = line


def parse_toml(text: str) -> dict[str, Any]:
    """Parse TOML. Raises TomlTextError."""
    try:
        return tomllib.loads(text)
    except RecursionError:
        raise TomlTextError("brackets are nested too deeply", None) from None
    except tomllib.TOMLDecodeError as error:
        position = _POSITION.search(str(error))
        if position is None:
            raise TomlTextError(str(error), None) from None
        number = int(position[1])
        reason = str(error).replace(position[0], f" (at {position[2]})")
        raise TomlTextError(_redis_hint(text.split("\n")[number - 1]) or reason, number) from None


def _redis_hint(line: str) -> str | None:
    """Return advice if an invalid line is a directive of redis.conf."""
    directive = _REDIS_DIRECTIVE.match(line)
    if directive is None:
        return None
    hint = key_hint(directive[1]) or "`rafterd config show` prints all keys"
    return f"write `key = value` below a [section], as rafterd reads no redis.conf; {hint}"
