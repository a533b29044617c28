"""Warnings about risky settings, which `config check` and each start of a node show."""

from __future__ import annotations

import math
from pathlib import Path

from rafter_kv.terminal.output import EXPIRY_WARNING_DAYS, expires_within, expiry_text
from rafterd.config.expiry import expiry_times
from rafterd.config.schema import Config
from rafterd.multiraft.placement import GROWN_GROUPS_MAX

CLIENT_TIMEOUT_SECONDS = 5.0
"""The default time-out of redis-py and go-redis, after which they send the command again."""


def config_warnings(config: Config) -> list[str]:
    """Return one sentence for each setting that is risky."""
    warnings = _warnings_about_ports(config)
    seconds = config.client.request_timeout_seconds
    if seconds >= CLIENT_TIMEOUT_SECONDS:
        warnings.append(
            f"client.request_timeout_seconds is {seconds:g}: many clients time out after "
            f"{CLIENT_TIMEOUT_SECONDS:g} s and retry, so a command may be executed twice; use 4 "
            "or less"
        )
    warnings += [
        f"{key} {expiry_text(expiry)}: renew it; see docs/guides/tls.md"
        for key, expiry in expiry_times(config).items()
        if expires_within(expiry, EXPIRY_WARNING_DAYS)
    ]
    return warnings


def founding_warnings(config: Config) -> list[str]:
    """Return a warning if initial groups would share shards while others can get none.

    Each founder places them alone, so the formula must be the same in all releases.
    """
    nodes, shards, cluster = len(config.founders), config.node.shards, config.cluster
    used = shards // math.gcd(nodes, shards) * cluster.replication
    if cluster.joining is not None or used >= shards or cluster.groups <= math.lcm(nodes, shards):
        return []
    warning = (
        f"cluster.groups is {cluster.groups}: with {nodes} nodes, these groups use only {used} of "
        f"this node's {shards} shards; for a new cluster, leave it unset and run "
        f"`rafter-cli reshard {min(cluster.groups, GROWN_GROUPS_MAX)}`"
    )
    return [warning]


def _warnings_about_ports(config: Config) -> list[str]:
    warnings = []
    client, peer = config.client, config.peer
    if not (client.address.is_loopback or client.has_password or client.tls_ca):
        effect = (
            "remote clients are refused while the cluster has no password"
            if client.is_protected
            else "anyone who reaches this port can read and change all data"
        )
        warnings.append(
            f"client.listen is {client.listen}: {effect}; set client.requirepass_file, or "
            "client.tls_ca to require certificates"
        )
    if client.has_password and not (peer.address.is_loopback or peer.has_tls):
        warnings.append(
            f"peer.listen is {peer.listen}: anyone who reaches this port needs no password to "
            "read and change all data; set peer.tls_certificate, peer.tls_key and peer.tls_ca"
        )
    return warnings


def password_warnings(config: Config, path: Path) -> list[str]:
    """Return a warning if the configuration file at `path` has the password and all can read it."""
    if not (config.client.requirepass and path.stat().st_mode & 0o004):
        return []
    warning = (
        "client.requirepass is in a world-readable file: move it to a file with mode 0600, and "
        "set client.requirepass_file"
    )
    return [warning]
