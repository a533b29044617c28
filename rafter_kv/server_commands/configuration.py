"""CONFIG: shows the configuration, and changes the settings that need no restart."""

from __future__ import annotations

import re
from functools import partial
from typing import TYPE_CHECKING, Final, get_args

from rafter_kv.algorithms.patterns import compile_pattern
from rafter_kv.command_spec import Trait
from rafter_kv.data_commands.arguments import parse_integer
from rafter_kv.data_commands.declare import ALL_SUCCEEDED, EVERY_NODE
from rafter_kv.front_end.cluster_settings import (
    LFU_SETTING_MAX,
    EvictionPolicy,
    PipelineOrder,
    replicated_settings,
    reply_later,
)
from rafter_kv.front_end.front_end import SLOW_PART, SLOW_SECONDS_MAX
from rafter_kv.front_end.slow_log import ENTRIES_MAX, TIME_MAX
from rafter_kv.front_end.user import DEFAULT_USER, digest_of
from rafter_kv.password import PASSWORD_BYTES_MAX
from rafter_kv.results import OK, SYNTAX_ERROR
from rafter_kv.server_commands.ignored_parameters import IGNORED_DEFAULTS, OLD_NAMES, parse_ignored
from rafter_kv.server_commands.local_command import ADMIN, quoted, server_commands
from rafter_kv.state.databases import DATABASES

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rafter_kv.front_end.front_end import ClientConnection
    from rafter_kv.results import Result

WATCH_FIELDS: Final = {
    "slowlog-log-slower-than": "slow_microseconds",
    "slowlog-max-len": "slow_log_entries",
    "latency-monitor-threshold": "latency_milliseconds",
}
"""The fields of `WatchSettings`, in order. Below feature level 2 only these can be changed."""
_RANGES: Final = {
    "slowlog-log-slower-than": (-1, TIME_MAX),
    "slowlog-max-len": (0, ENTRIES_MAX),
    "latency-monitor-threshold": (0, TIME_MAX),
    "timeout": (0, 31_536_000),
    "busy-reply-threshold": (10, 86_400_000),
    "maxmemory": (0, 1 << 62),
    "maxmemory-samples": (1, 64),
    "lfu-log-factor": (0, LFU_SETTING_MAX),
    "lfu-decay-time": (0, LFU_SETTING_MAX),
}
_CHOICES: Final[dict[str, tuple[str, ...]]] = {
    "maxmemory-policy": get_args(EvictionPolicy),
    "pipeline-order": get_args(PipelineOrder),
}
_ALIASES: Final = {**OLD_NAMES, "lua-time-limit": "busy-reply-threshold"}
_CHANGEABLE: Final = frozenset((*_RANGES, *_CHOICES, "notify-keyspace-events", "requirepass"))
_SIZE: Final = re.compile(rb"([0-9]{1,19})([kmg]?)(b?)")
_EVENTS: Final = re.compile(rb"[KEAg$lshzxetd]*")

local: Final = server_commands(group="server")


@local(b"CONFIG|GET", -3, ADMIN, "2.0.0", "Returns parameters.",
       differs="Never returns the password.")  # fmt: skip
def _config_get(connection: ClientConnection, command: list[bytes]) -> Result:
    front_end = connection.front_end
    limits = front_end.limits
    parameters: dict[str, str] = {
        **IGNORED_DEFAULTS,
        "bind": "",
        "client-output-buffer-limit": _output_buffer_limit(limits.subscriber_bytes_max),
        "client-query-buffer-limit": str(limits.query_buffer_bytes_max),
        "cluster-enabled": "yes" if limits.announced_mode == "cluster" else "no",
        "databases": str(DATABASES),
        "maxclients": str(limits.connections_max),
        "maxmemory": "0",
        "maxmemory-policy": "noeviction",
        "notify-keyspace-events": "",
        "port": "0",
        "proto-max-bulk-len": str(limits.bulk_bytes_max),
        "tcp-keepalive": str(limits.keepalive_seconds),
        "timeout": f"{limits.idle_seconds:.0f}",
        "rafter-key-bytes-max": str(limits.key_bytes_max),
        "rafter-value-bytes-max": str(limits.value_bytes_max),
    }
    watched = front_end.clients.watch.settings
    for name, field in WATCH_FIELDS.items():
        parameters[name] = str(getattr(watched, field))
    parameters.update(front_end.configuration())
    parameters |= {old: parameters[new] for old, new in _ALIASES.items() if new in parameters}
    matchers = [compile_pattern(pattern.lower()) for pattern in command[2:]]
    return {
        name.encode(): value.encode()
        for name, value in sorted(parameters.items())
        if any(matches(name.encode()) for matches in matchers)
    }


def _output_buffer_limit(subscriber_bytes_max: int) -> str:
    """Return the limits of Redis by class: bytes, and fewer bytes for a number of seconds."""
    slow_bytes = subscriber_bytes_max // SLOW_PART
    return f"normal 0 0 0 slave 0 0 0 pubsub {subscriber_bytes_max} {slow_bytes} {SLOW_SECONDS_MAX}"


@local(b"CONFIG|RESETSTAT", 2, ADMIN, "2.0.0", "Resets counters.",
       differs="Resets what `INFO` shows, not the metrics.")  # fmt: skip
def _config_resetstat(connection: ClientConnection, _command: list[bytes]) -> Result:
    connection.front_end.reset_statistics()
    return OK


@local(b"CONFIG|SET", -4, ADMIN, "2.0.0", "Changes parameters.", tips=(*EVERY_NODE, *ALL_SUCCEEDED),
       differs="Is durable, and applies to all nodes. Changes only [some "
               "settings](users.md#settings).")  # fmt: skip
def _config_set(connection: ClientConnection, command: list[bytes]) -> Result:
    """CONFIG SET name value …: changes all of them on all nodes, or none of them."""
    if len(command) % 2:
        return SYNTAX_ERROR
    cluster = replicated_settings(connection)
    values: dict[str, str | None] = {}
    for word, text in zip(command[2::2], command[3::2], strict=True):
        name = word.lower().decode("latin-1")
        name = _ALIASES.get(name, name)
        if name not in (_CHANGEABLE if cluster else WATCH_FIELDS) and name not in IGNORED_DEFAULTS:
            return _refusal(word, "settings are changed in the configuration file of rafterd")
        if name in values:
            return _refusal(word, "duplicate parameter")
        is_reset = cluster is not None and name != "requirepass" and text.lower() == b"default"
        try:
            values[name] = None if is_reset else _parse(name, text)
        except ValueError as error:
            return _refusal(word, str(error))
    if cluster:
        edit = partial(_set_password, values.pop("requirepass", None))
        return reply_later(connection, partial(cluster.change, edit, values))
    watch, slot = connection.front_end.clients.watch, connection.own_slot()
    changes = {
        field: int(values[name] or 0) for name, field in WATCH_FIELDS.items() if name in values
    }
    return watch.change(watch.settings._replace(**changes), slot, connection.current_position)


def _parse(name: str, text: bytes) -> str:
    """Return the value to store, or a password as an ACL rule. Raises ValueError."""
    if name in IGNORED_DEFAULTS:
        return parse_ignored(name, text)
    if name in _CHOICES:
        choice, choices = text.lower().decode("latin-1"), _CHOICES[name]
        if choice not in choices:
            raise ValueError(f"argument(s) must be one of the following: {', '.join(choices)}")
        return choice
    if name == "requirepass":
        if len(text) > PASSWORD_BYTES_MAX:
            raise ValueError(f"a password has at most {PASSWORD_BYTES_MAX} bytes")
        return f"#{digest_of(text).decode()}" if text else "nopass"
    if name == "notify-keyspace-events":
        if not _EVENTS.fullmatch(text):
            raise ValueError("Invalid event class character. Use 'Ag$lshzxeKEtd'.")
        return "".join(dict.fromkeys(text.decode()))
    return _parse_number(name, text)


def _parse_number(name: str, text: bytes) -> str:
    value = parse_integer(text)
    if name == "maxmemory":
        size = _SIZE.fullmatch(text.lower())
        if size is None:
            raise ValueError("argument must be a memory value")
        value = int(size[1]) * (1024 if size[3] else 1000) ** b" kmg".index(size[2])
    if value is None:
        raise ValueError("argument couldn't be parsed into an integer")
    least, greatest = _RANGES[name]
    if not least <= value <= greatest:
        raise ValueError(f"argument must be between {least} and {greatest} inclusive")
    return str(value)


def _set_password(
    rule: str | None, users: Mapping[bytes, bytes]
) -> tuple[dict[bytes, bytes], Result]:
    """Replace the passwords in the line of the default user."""
    if rule is None:
        return {}, OK
    words = [word for word in users[DEFAULT_USER].split() if not word.startswith((b"#", b"nopass"))]
    return {DEFAULT_USER: b" ".join([*words[:3], rule.encode(), *words[3:]])}, OK


def _refusal(name: bytes, reason: str) -> str:
    return f"-ERR CONFIG SET failed (possibly related to argument '{quoted(name)}') - {reason}"


@local(b"CONFIG|REWRITE", 2, ADMIN, "2.8.0", "Refused.")
def _config_rewrite(_connection: ClientConnection, _command: list[bytes]) -> Result:
    return "-ERR The server never writes its configuration file"


_CONFIG_HELP: Final = (
    "GET <pattern>",
    "    Return parameters matching the glob-like <pattern> and their values.",
    "RESETSTAT",
    "    Reset statistics reported by the INFO command.",
    "REWRITE",
    "    Refused: the server never writes its configuration file.",
    "SET <directive> <value>",
    "    Set the configuration <directive> to <value>, durably and on all nodes.",
)
local.container(b"CONFIG", "2.0.0", "server configuration", _CONFIG_HELP, Trait.NEEDS_CLUSTER)
