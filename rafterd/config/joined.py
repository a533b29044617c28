"""The settings that `rafterd --join` keeps in the data directory. They contain no secret."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from rafterd.config.joining import read_token
from rafterd.config.sources import Setting

JOINED_FILE: Final = "joined.json"


class Joined(msgspec.Struct, frozen=True):
    """The node's invitation, and the settings that count unless they are set elsewhere."""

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
        "cluster.raise_replication": "false",
        "cluster.initial": "",
        "cluster.join": ",".join(joined.join),
        "cluster.token": joined.token,
    }

    def stored(values: Mapping[str, object]) -> dict[str, Setting]:
        return {key: Setting(str(value), str(path), is_text=True) for key, value in values.items()}

    return {**stored(joined.defaults), **settings, **stored(fixed)}
