"""The state of a node as text: a line for the service manager, and the banner of the start."""

from __future__ import annotations

import shlex
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

from rafter_kv.compilation import describe
from rafter_kv.terminal.printing import printable
from rafter_transport.addresses import format_address
from rafterd import __version__
from rafterd.config.schema import ClientSection, Config
from rafterd.multiraft.counters import Counter, GroupCounter, GroupState
from rafterd.multiraft.shared import SharedState


def status_line(config: Config, shared: SharedState, shards_serving: int) -> str:
    """Return, for example, "shards 8/8, groups 12/12, leaders 4, applied lag 0, disk full"."""
    groups = shared.local_groups()
    serving = leading = lag = 0
    for group in groups:
        serving += shared.get_group(group, GroupCounter.STATE) == GroupState.SERVING
        leading += shared.route(group)[0] == config.node.id
        commit = shared.get_group(group, GroupCounter.COMMIT)
        lag = max(lag, commit - shared.get_group(group, GroupCounter.APPLIED))
    is_full = any(
        shared.get(shard, Counter.WAL_IS_DISK_FULL) for shard in range(config.node.shards)
    )
    return (
        f"shards {shards_serving}/{config.node.shards}, groups {serving}/{len(groups)}, "
        f"leaders {leading}, applied lag {lag}{', disk full' if is_full else ''}"
        f"{', removed from the cluster' if shared.is_removed else ''}"
    )


def banner(config: Config) -> str:
    """Return the text that a terminal shows once all shards serve."""
    client, http, cluster = config.client, config.http, config.cluster
    first, last = client.shard_port(0), client.shard_port(config.node.shards - 1)
    own = f"{first}" if first == last else f"{first} to {last}"
    commands = "\n".join(f"  {command}" for command in example_commands(config))
    return f"""\
rafterd {__version__}: node {config.node.id} of cluster "{cluster.name}" serves

  clients   {client.listen} (shards alone on {own})
  peers     {config.peer.listen}
  status    http://{http.listen}/
  health    http://{http.listen}/readyz, /livez and /metrics
  data      {printable(config.node.data_dir)}
  code      {describe()}

Type in another terminal:

{commands}

Ctrl-C stops it; the data stays.
"""


def rafter_cli() -> str:
    """Return the command for rafter-cli: its name if that is on the PATH, else its full path."""
    if shutil.which("rafter-cli"):
        return "rafter-cli"
    beside = Path(sys.executable).with_name("rafter-cli")
    if beside.exists():
        return shlex.quote(str(beside))
    return f"{shlex.quote(sys.executable)} -m rafter_kv.cli"


def redis_cli() -> str | None:
    """Return the name of the Redis or Valkey client on the PATH; None without one."""
    return next(filter(shutil.which, ("redis-cli", "valkey-cli")), None)


def example_commands(config: Config) -> list[str]:
    """Return commands of installed clients that reach this node from its working directory."""
    client = config.client
    host = "127.0.0.1" if client.address.is_wildcard else client.host
    endpoint = format_address(host, client.port)
    tls = _tls_options(client, config.peer.tls_ca)
    password = ["--ask-password"] if client.has_password else []
    options = shlex.join(["--endpoints", endpoint, *tls, *password])
    commands = [f"{rafter_cli()} {options} put greeting hello"]
    if (name := redis_cli()) is not None:
        words = [name]
        words += [] if host == "127.0.0.1" else ["-h", host]
        words += ["-p", str(client.port)]
        words += ["--tls", *tls] if client.has_tls else []
        words += ["--askpass"] if client.has_password else []
        commands.append(f"{shlex.join(words)} get greeting")
    return commands


def _tls_options(client: ClientSection, peer_ca: str) -> Sequence[str]:
    """Return the TLS options, which are the same for rafter-cli and redis-cli.

    The configuration does not name the authority of the server's certificate. In most clusters it
    is the authority of the clients, or of the nodes.
    """
    if not client.has_tls:
        return []
    options = ["--cacert", client.tls_ca or peer_ca or client.tls_certificate]
    if client.tls_ca:
        options += ["--cert", client.tls_certificate, "--key", client.tls_key]
    return options
