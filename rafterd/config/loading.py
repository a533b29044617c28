"""Load the configuration of a node: flags override the environment, which overrides the file.

`load_config` reads all sources, checks each key alone (schema.py), then the keys together
(check.py). It reports all problems at once.
"""

from __future__ import annotations

import contextlib
import difflib
import os
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

import msgspec

from rafter_kv.command_line.file_names import at_home
from rafterd.config.check import Problem, check_config
from rafterd.config.describe import describe_type
from rafterd.config.joined import with_joined
from rafterd.config.joining import read_token
from rafterd.config.schema import FILE_KEYS, REPLICATION_DEFAULT, Config, OpenCluster
from rafterd.config.sources import (
    Setting,
    key_types,
    read_environment,
    read_file,
    section_hint,
    section_types,
    show_value,
)


class ConfigError(Exception):
    """The configuration is invalid. `problems` has a complete message for each reason."""

    def __init__(self, problems: list[str]) -> None:
        super().__init__("\n".join(problems))
        self.problems = problems


class LoadedConfig(NamedTuple):
    """A checked configuration, and the origin of each key that is set, such as `n1.toml:3`."""

    config: Config
    origins: dict[str, str]


def load_config(
    path: Path | None = None,
    *,
    environment: Mapping[str, str] | None = None,
    overrides: Mapping[str, str] | None = None,
) -> LoadedConfig:
    """Read, merge and check the configuration. Raises ConfigError with all problems.

    `environment` may have variables RAFTERD_SECTION__KEY. `overrides` has the text of each flag by
    its key, as section.key. Nothing is started or written.
    """
    problems: list[str] = []
    settings = read_file(path, problems) if path else {}
    settings |= read_environment(environment or {}, problems)
    for key, text in (overrides or {}).items():
        settings[key] = Setting(text, "command line", is_text=True)
    named = settings.get("node.data_dir")
    data_dir = at_home(str(named.value)) if named else Config().node.data_dir
    settings = with_joined(settings, data_dir, problems)
    sections: dict[str, dict[str, object]] = {name: {} for name in section_types()}
    for key, setting in settings.items():
        _convert(key, setting, sections, problems)
    if problems:
        raise ConfigError(problems)
    config = _build(sections)
    problems = [_describe_problem(problem, settings, path) for problem in check_config(config)]
    if problems:
        raise ConfigError(problems)
    return LoadedConfig(config, {key: setting.origin for key, setting in settings.items()})


def shard_count(configured: int) -> int:
    """Return the number of shards for a value of `node.shards`: 0 is one for each CPU core."""
    return configured or min(len(os.sched_getaffinity(0)), 64)


def _convert(
    key: str,
    setting: Setting,
    sections: dict[str, dict[str, object]],
    problems: list[str],
) -> None:
    """Convert one value to the type of its key, and store it in `sections`."""
    section, _, name = key.partition(".")
    section_type = section_types().get(section)
    if section_type is None:
        problems.append(f"{setting.origin}: {key}: unknown section{section_hint(section)}")
        return
    types = key_types(section_type)
    if name not in types:
        near = difflib.get_close_matches(name, types, 1)
        hint = f"did you mean {section}.{near[0]}?" if near else f"known: {', '.join(types)}"
        problems.append(f"{setting.origin}: {key}: unknown key; {hint}")
        return
    expected, value = types[name], setting.value
    if setting.is_text and isinstance(value, str) and _is_list(expected):
        value = [item.strip() for item in value.split(",") if item.strip()]
    if name in FILE_KEYS and isinstance(value, str):
        value = at_home(value)
    try:
        sections[section][name] = msgspec.convert(value, expected, strict=not setting.is_text)
    except (msgspec.ValidationError, OverflowError):
        problems.append(
            f"{setting.origin}: {key}: found {show_value(key, setting.value)}; "
            f"allowed: {describe_type(expected)}"
        )


def _is_list(expected: object) -> bool:
    """Whether the type of a key is a list, which flags and variables separate by commas."""
    return isinstance(msgspec.inspect.type_info(expected), msgspec.inspect.ListType)


def _build(sections: dict[str, dict[str, object]]) -> Config:
    _take_token(sections["cluster"], sections["node"])
    sections["cluster"].setdefault("raise_replication", "replication" not in sections["cluster"])
    initial = sections["cluster"].get("initial")
    if "replication" not in sections["cluster"] and isinstance(initial, list):
        ids = {item.partition("@")[0] for item in initial}
        sections["cluster"]["replication"] = max(1, min(REPLICATION_DEFAULT, len(ids)))
    config = msgspec.convert(sections, Config)
    node = msgspec.structs.replace(config.node, shards=shard_count(config.node.shards))
    cluster = config.cluster
    if not cluster.groups:
        cluster = msgspec.convert(sections["cluster"] | {"groups": 1}, OpenCluster)
    return msgspec.structs.replace(config, node=node, cluster=cluster)


def _take_token(cluster: dict[str, object], node: dict[str, object]) -> None:
    """Complete the configuration of a node that joins; `check_config` finds what contradicts."""
    text = cluster.get("token")
    with contextlib.suppress(ValueError):
        if isinstance(text, str) and text:
            token = read_token(text)
            node.setdefault("id", token.node)
            cluster.setdefault("name", token.name)
            cluster["groups"] = cluster.get("groups") or token.groups
            cluster.setdefault("replication", token.replication)


def _describe_problem(problem: Problem, settings: dict[str, Setting], path: Path | None) -> str:
    setting = settings.get(problem.key)
    origin = setting.origin if setting else f"{path} (default)" if path else "default"
    found = show_value(problem.key, problem.found)
    reason = f": {problem.reason}" if problem.reason else ""
    return f"{origin}: {problem.key}: found {found}{reason}; allowed: {problem.allowed}"
