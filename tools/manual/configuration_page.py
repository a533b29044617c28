"""Generates the configuration reference and deploy/rafterd.toml from the declared settings."""

from __future__ import annotations

import json
import re
import textwrap
from collections.abc import Iterator

from rafterd.config.describe import LEFT_UNSET, describe_type, help_text, section_header
from rafterd.config.schema import SECTIONS, SETTINGS, Config
from rafterd.multiraft.declarations import Change, Declaration
from tools.manual.markup import table

CONFIGURATION = """\
# Configuration reference

Every setting of `rafterd`. [deploy/rafterd.toml](../../deploy/rafterd.toml) has all defaults.

## Sources and precedence

The first source that has a setting wins:

| Source | Example |
|---|---|
| flag | `--log-level debug`, or `--set log.level=debug` for any setting |
| environment | `RAFTERD_LOG__LEVEL=debug` (two underscores) |
| TOML file, from `--config` or `RAFTERD_CONFIG` | `level = "debug"` under `[log]` |

- The file is UTF-8, with or without a byte-order mark.
- In flags and variables, commas separate list items.
- Sizes take units: `k`, `m`, `g` and `t` are powers of 1000; `kb`, `Ki`, `KiB` and so on are
  powers of 1024. Case is ignored, and fractions such as `"1.5Gi"` are allowed.
- Paths are relative to the working directory. A leading `~` is the home directory, unless a
  directory has exactly that name.
- Unknown keys, invalid values and port conflicts are errors. Other `RAFTERD_` variables cause a
  warning, except the service variables of Kubernetes and Docker.

[`rafterd config check`](cli.md#rafterd-config-check) validates a file, and
[`rafterd config show`](cli.md#rafterd-config-show) prints each value and its source. Its output is
a valid file, in which values that follow other settings or the machine are comments.

## Changing settings at run time

A change needs a restart, unless the setting has one of these marks:

- *SIGHUP*: a [reload](../guides/deployment.md#stopping-and-reloading) applies it to one node.
- *`CONFIG SET name`*: the same, and this command overrides the file durably on all nodes, until
  `CONFIG SET name default`.
- *fixed at first start*: a node refuses a data directory that was created with another value.

## From redis.conf

rafter reads no `redis.conf`, and [ignores](redis-differences.md#ignored-configuration-parameters)
tuning parameters such as `hz` and `appendfsync`. These settings come closest to other directives:
"""

EXAMPLE = """\
# Configuration of one rafterd node, with every setting at its default.
# A setting is commented out if its default follows other settings, or if the previous version
# refuses it. Leave those unset, unless you need another value.
# Reference: docs/reference/configuration.md. In the repository, `make docs` generates this file.
#
# Flags override environment variables (RAFTERD_SECTION__KEY), which override this file.
# Validate it with `rafterd config check FILE`. Changes need a restart unless noted."""

REDIS_DIRECTIVES = {
    "`bind`, `port`": "`client.listen`",
    "`protected-mode no`": "`client.insecure`",
    "`requirepass`": "`client.requirepass_file`",
    "`aclfile`": "`client.acl_file`",
    "`tls-cert-file`, `tls-key-file`": "`client.tls_certificate`, `client.tls_key`",
    "`tls-ca-cert-file`": "`client.tls_ca`",
    "`maxclients`": "`client.connections_max`, per shard",
    "`proto-max-bulk-len`": "`client.value_bytes_max`",
    "`client-output-buffer-limit`": (
        "`client.output_buffer_bytes_max`, `client.subscriber_bytes_max`"
    ),
    "`replica-announce-ip`, `cluster-announce-ip`": "`client.announce_host`",
    "`cluster-enabled`": "`client.announce_mode`",
    "`replicaof`": "`cluster.initial`",
    "`io-threads`": "`node.shards`",
    "`loglevel`": "`log.level`",
    "`logfile`, `daemonize`": "None: `rafterd` stays in the foreground, and logs to standard error",
}
"""The directives whose settings declare no Redis name."""

DERIVED_DEFAULTS = {"cluster.replication": "up to 3"}
"""Settings whose default depends on others, so that the declared one would mislead."""
EXAMPLE_VALUES = {"cluster.replication": 3}
"""What the sample shows for these, so that removing the `#` does no harm."""

UNLIMITED = (1 << 31) - 1
"""A bound from which a count or a time is only limited by its representation."""


def page() -> Iterator[str]:
    """Yield the parts of the reference."""
    yield CONFIGURATION
    yield table("`redis.conf` | Setting", REDIS_DIRECTIVES.items())
    yield "The tables below name the remaining ones after `CONFIG`.\n"
    for name, section in SECTIONS.items():
        yield f"## {name}\n\n{section.__doc__}\n"
        yield table("Setting | Default | Description", map(_row, _settings(name)))


def example() -> Iterator[str]:
    """Yield the lines of deploy/rafterd.toml."""
    yield EXAMPLE
    for name, section in SECTIONS.items():
        yield f"\n# {section.__doc__}\n{section_header(name)}"
        for setting in _settings(name):
            note = "" if setting.change is Change.RESTART else f" [{_change(setting)}]"
            lines = textwrap.wrap(help_text(setting) + note, 98, break_on_hyphens=False)
            yield from (f"# {line}" for line in lines)
            value = EXAMPLE_VALUES.get(setting.key, setting.value(Config()))
            line = f"{setting.name} = {json.dumps(value)}"
            yield f"# {line}" if setting.is_new or setting.key in LEFT_UNSET else line
    yield ""


def _settings(section: str) -> list[Declaration]:
    return [setting for setting in SETTINGS.values() if setting.section == section]


def _change(setting: Declaration) -> str:
    redis = setting.redis
    command = f", `CONFIG SET {redis.name}`" if redis and redis.is_mutable else ""
    return setting.change.value + command


def _row(setting: Declaration) -> tuple[str, ...]:
    default = json.dumps(setting.value(Config()))
    if "bytes" in setting.name:
        default = re.sub(r"\d+", _with_unit, default)
    notes = [_values(setting), setting.flag and f"`{setting.flag.name}`"]
    if redis := setting.redis:
        notes.append(f"`CONFIG {'SET' if redis.is_mutable else 'GET'} {redis.name}`")
    if setting.change is not Change.RESTART and not (redis and redis.is_mutable):
        notes.append(setting.change.value)
    text = help_text(setting)
    if any(notes):
        text += f" *({'; '.join(filter(None, notes))})*"
    return f"`{setting.key}`", DERIVED_DEFAULTS.get(setting.key, f"`{default}`"), text


def _values(setting: Declaration) -> str:
    """Return the allowed values, or nothing if the default and the description show them."""
    text = setting.form.allowed if setting.form else describe_type(setting.type)
    if text in {"a path", "a string", "letters", "true or false"} or "host:port" in text:
        return ""
    if bounds := re.fullmatch(r"an? (?:integer|number) from (\S+) to (\S+)", text):
        low, high = bounds.groups()
        if "bytes" in setting.name:
            low, high = (re.sub(r"\d+", _with_unit, bound) for bound in (low, high))
        elif float(high) >= UNLIMITED:
            return "" if low == "0" else f"at least {low}"
        return f"{low}\N{EN DASH}{high}"
    text = re.sub(r"a string of the form (.*)", r"`\1`", text).replace("a string of 0 to", "up to")
    return text if setting.form else text.replace('" or "', '", "')


def _with_unit(number: re.Match[str]) -> str:
    size = int(number[0])
    for shift, unit in ((40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")):
        if size and size % (1 << shift) == 0:
            return f"{size >> shift}{unit}"
    return number[0]
