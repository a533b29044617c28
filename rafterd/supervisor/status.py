"""The state of a node as text: a line for the service manager, and the banner of the start."""

from __future__ import annotations

from rafter_kv.compilation import describe
from rafter_kv.terminal.printing import printable
from rafterd import __version__
from rafterd.config.schema import Config
from rafterd.multiraft.counters import Counter, GroupCounter, GroupState
from rafterd.multiraft.shared import SharedState
from rafterd.supervisor.example_commands import example_commands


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
