"""The file `runs`, by which the peers of a node recognize an old copy of its data directory.

Each start begins a *run* with the next number and a random token. While the log grows, the run
advances in steps. Peers hear of a step once it is durable, and keep the latest as the node's
*mark*. A directory whose recent runs lack that mark has lost votes and acknowledged entries.
"""

from __future__ import annotations

import errno
import json
import secrets
import struct
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from xxhash import xxh3_64_hexdigest

from rafter_storage.data_directory import RUNS_NAME, RUNS_TEMPORARY_NAME
from rafter_storage.errors import DataDirectoryError
from rafter_storage.file_system import (
    FileSystem,
    read_file,
    replace_file,
)

FORMAT: Final = 1
RUNS_MAX: Final = 32
"""How many runs a directory remembers. A mark from before them proves nothing."""
_RUN: Final = struct.Struct("<QQQ")


class Run(NamedTuple):
    """One start of a node, and how far it has advanced."""

    number: int
    token: int
    steps: int = 0


class Mark(NamedTuple):
    """The latest known run of a data directory."""

    incarnation: int
    run: Run

    def is_after(self, other: Mark) -> bool:
        """Tell whether this is a later mark of the same directory."""
        if self.run.number == other.run.number and self.run.token != other.run.token:
            return False
        return self.incarnation == other.incarnation and self.run > other.run


@dataclass
class Runs:
    """The contents of the file. `refused_by` is the node that has found this to be an old copy."""

    own: list[Run]
    marks: dict[int, Mark] = field(default_factory=dict)
    refused_by: int = 0

    def encode(self) -> bytes:
        """Return the file: a line with a checksum, then JSON."""
        fields = {
            "format": FORMAT,
            "own": self.own,
            "marks": sorted(self.marks.items()),
            "refused_by": self.refused_by,
        }
        body = json.dumps(fields).encode() + b"\n"
        return b"%s\n%s" % (xxh3_64_hexdigest(body).encode(), body)

    def check(self, directory: Path) -> None:
        """Raise DataDirectoryError if the directory is known to be an old copy."""
        if self.refused_by:
            raise DataDirectoryError(
                f"{directory} is an old copy: node {self.refused_by} has met a later state of it, "
                "so it lacks votes and acknowledged writes. Move it away and replace the node. If "
                f"all nodes were restored together, remove the file `{RUNS_NAME}` on each of them"
            )


def load_runs(files: FileSystem, directory: Path) -> Runs | None:
    """Read the file; None if there is none. Raises OSError, and ValueError if it is corrupt."""
    path = directory / RUNS_NAME
    if files.status(path) is None:
        return None
    data = read_file(files, path)
    checksum, _, body = data.partition(b"\n")
    if checksum != xxh3_64_hexdigest(body).encode():
        raise ValueError(f"{path}: its checksum does not match")
    fields = json.loads(body)
    if fields["format"] != FORMAT:
        raise ValueError(f"{path} has format {fields['format']}")
    marks = {node: Mark(incarnation, Run(*run)) for node, (incarnation, run) in fields["marks"]}
    return Runs([Run(*run) for run in fields["own"]], marks, fields["refused_by"])


def store_runs(files: FileSystem, directory: Path, data: bytes) -> None:
    """Replace the file, durable on return. Raises OSError."""
    replace_file(files, directory / RUNS_NAME, directory / RUNS_TEMPORARY_NAME, data)


def begin_run(files: FileSystem, directory: Path, *, is_recovered: bool = False) -> None:
    """Record a start of the node. Raises DataDirectoryError, also for a known old copy.

    After a forced recovery, or if the file is corrupt, the runs continue at a number beyond every
    mark, so that peers accept the directory. On a full disk the last run continues.
    """
    try:
        try:
            runs = load_runs(files, directory) or Runs([])
        except ValueError:
            runs, is_recovered = Runs([]), True
        number = runs.own[-1].number + 1 if runs.own else 1
        if is_recovered:
            runs, number = Runs([], runs.marks), max(number, int(1000 * time.time()))
        runs.check(directory)
        runs.own = [*runs.own, Run(number, secrets.randbits(63))][-RUNS_MAX:]
        store_runs(files, directory, runs.encode())
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise DataDirectoryError(f"cannot use {directory / RUNS_NAME}: {error}") from error


def pack_runs(runs: list[Run]) -> bytes:
    """Return a directory's runs for the hello."""
    return b"".join(_RUN.pack(*run) for run in runs)


def lacks(packed: bytes, run: Run) -> bool:
    """Tell whether the runs in a hello prove that its directory never got as far as `run`."""
    if not packed or len(packed) % _RUN.size:
        return False
    *ended, present = (Run(*fields) for fields in _RUN.iter_unpack(packed))
    if run.number >= present.number:  # a hello has none of the steps since the start
        return run[:2] != present[:2]
    return any(
        each.number == run.number and (each.token != run.token or each.steps < run.steps)
        for each in ended
    )
