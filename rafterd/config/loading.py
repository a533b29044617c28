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
from typing import Any, Final, NamedTuple

import msgspec

from rafter_kv.terminal.inputs import at_home
from rafterd.config.check import check_config
from rafterd.config.default_shards import default_shards
from rafterd.config.describe import describe_type
from rafterd.config.joining import read_token
from rafterd.config.schema import (
    REPLICATION_DEFAULT,
    SECTIONS,
    SETTINGS,
    Config,
    OpenCluster,
    parse_size,
)
from rafterd.config.size_limits import default_sizes
from rafterd.config.sources import (
    Setting,
    key_hint,
    read_environment,
    read_file,
    section_hint,
    show_value,
)
from rafterd.multiraft.declarations import PATH

JOINED_FILE: Final = "joined.json"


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
    defaults: Mapping[str, str] | None = None,
) -> LoadedConfig:
    """Read, merge and check the configuration. Raises ConfigError with all problems.

    `environment` may have variables RAFTERD_SECTION__KEY. `overrides` has the text of each flag by
    its key, as section.key. `defaults` has such texts for keys that no source sets. Nothing is
    started or written.
    """
    problems: list[str] = []
    settings = {
        key: Setting(text, "default", is_text=True) for key, text in (defaults or {}).items()
    }
    settings |= read_file(path, problems) if path else {}
    settings |= read_environment(environment or {}, problems)
    for key, text in (overrides or {}).items():
        settings[key] = Setting(text, "command line", is_text=True)
    named = settings.get("node.data_dir")
    data_dir = at_home(str(named.value)) if named else Config().node.data_dir
    settings = with_joined(settings, data_dir, problems)
    values: dict[str, Any] = {}
    for key, setting in settings.items():
        try:
            values[key] = _convert(key, setting)
        except ValueError as error:
            problems.append(f"{setting.origin}: {key}: {error}")
    if problems:
        raise ConfigError(problems)
    config = _build(values)
    for key, allowed, reason, item in check_config(config):
        source = settings.get(key)
        origin = source.origin if source else f"{path} (default)" if path else "default"
        found = show_value(key, SETTINGS[key].value(config) if item is None else item)
        because = f": {reason}" if reason else ""
        problems.append(f"{origin}: {key}: found {found}{because}; allowed: {allowed}")
    if problems:
        raise ConfigError(problems)
    return LoadedConfig(config, {key: setting.origin for key, setting in settings.items()})


def _convert(key: str, setting: Setting) -> object:
    """Convert a value to the type of its key. Raises ValueError."""
    section, _, name = key.partition(".")
    if section not in SECTIONS:
        raise ValueError(f"unknown section{section_hint(section)}")
    if key not in SETTINGS:
        known = SECTIONS[section].__struct_fields__
        near = difflib.get_close_matches(name, known, 1)
        hint = f"did you mean {section}.{near[0]}?" if near else f"known: {', '.join(known)}"
        raise ValueError(f"unknown key; {key_hint(name) or hint}")
    declared, value = SETTINGS[key], setting.value
    if isinstance(value, str):
        if setting.is_text and isinstance(declared.value(Config()), list):
            value = [item.strip() for item in value.split(",") if item.strip()]
        elif declared.form is PATH:
            value = at_home(value)
        elif "bytes" in name:
            with contextlib.suppress(ValueError):
                value = parse_size(value)
    try:
        return msgspec.convert(value, declared.type, strict=not setting.is_text)
    except (msgspec.ValidationError, OverflowError):
        found, allowed = show_value(key, setting.value), describe_type(declared.type)
        raise ValueError(f"found {found}; allowed: {allowed}") from None


def _build(values: dict[str, Any]) -> Config:
    """Fill in the defaults that depend on other settings."""
    with contextlib.suppress(ValueError):  # `check_config` reports a bad or contradicted token
        for key, value in read_token(values.get("cluster.token", "")).settings().items():
            values[key] = values.get(key) or value
    ids = {item.partition("@")[0] for item in values.get("cluster.initial", [])}
    values.setdefault("cluster.raise_replication", "cluster.replication" not in values)
    values.setdefault("cluster.replication", max(1, min(REPLICATION_DEFAULT, len(ids))))
    values |= default_sizes(values)
    if "client.script_cpu_seconds" in values:
        values.setdefault("client.script_total_cpu_seconds", values["client.script_cpu_seconds"])
    sections: dict[str, dict[str, object]] = {name: {} for name in SECTIONS}
    for key, value in values.items():
        sections[SETTINGS[key].section][SETTINGS[key].name] = value
    config = msgspec.convert(sections, Config)
    if not config.node.shards:
        node = msgspec.structs.replace(config.node, shards=default_shards(config.node).shards)
        config = msgspec.structs.replace(config, node=node)
    if config.cluster.groups:
        return config
    cluster = msgspec.convert(sections["cluster"] | {"groups": 1}, OpenCluster)
    return msgspec.structs.replace(config, cluster=cluster)


class Joined(msgspec.Struct, frozen=True):
    """What `--join` stores: the invitation, and settings that count unless set elsewhere."""

    token: str
    join: list[str]
    defaults: dict[str, str]


def with_joined(
    settings: Mapping[str, Setting], data_dir: str, problems: list[str]
) -> dict[str, Setting]:
    """Add the stored settings, unless a token is configured. They decide the node's identity."""
    path, configured = Path(data_dir, JOINED_FILE), settings.get("cluster.token")
    if (configured and configured.value) or not os.path.exists(path):
        return dict(settings)
    try:
        joined = msgspec.json.decode(path.read_bytes(), type=Joined)
        token = read_token(joined.token)
    except (OSError, ValueError, msgspec.MsgspecError) as error:
        problems.append(f"{path}: {error}; configure what `rafter-cli node token ID` prints")
        return dict(settings)
    fixed = {
        **token.settings(),
        "cluster.raise_replication": joined.defaults.get("cluster.raise_replication", "false"),
        "cluster.initial": "",
        "cluster.join": ",".join(joined.join),
        "cluster.token": joined.token,
    }

    def stored(values: Mapping[str, object]) -> dict[str, Setting]:
        return {key: Setting(str(value), str(path), is_text=True) for key, value in values.items()}

    return {**stored(joined.defaults), **settings, **stored(fixed)}
