"""What a cluster knows of its archives: the lease of each, and how far it reaches.

The records are replicated with the cluster's settings, and `RAFTER.NODE ARCHIVE` changes them. See
docs/internals/backup-formats.md.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from rafter_kv.results import OK, CommandError, Result

ARCHIVES_MAX: Final = 64
TEXT_LENGTH_MAX: Final = 300
NEW_ARCHIVE: Final = "new"
"""The holder of this lease may give a name to a folder that has none."""
RECOVERED: Final = "recovered"
"""What `rafterd recover` records as the last file, so that the archive has to be taken over.

A record of this name stands for all archives that the recovered cluster does not know."""

_Word = Annotated[str, Meta(pattern=r"\A[!-~]{0,300}\Z")]
_Text = Annotated[str, Meta(max_length=TEXT_LENGTH_MAX)]
_Handle = Annotated[str, Meta(max_length=2048)]
_Number = Annotated[int, Meta(ge=0, le=1 << 62)]


class ArchiveRecord(msgspec.Struct, frozen=True):
    """One archive. Times are Unix times."""

    created_ms: int
    """0 if it only says that the archive has to be taken over. Then it is reported nowhere."""
    location: str = ""
    holder: str = ""
    """The archiver that has the lease, as `host:pid:nonce`; empty once it is released."""
    token: int = 0
    """Counts the grants of the lease."""
    renewals: int = 0
    lease_ms: int = 0
    age_max_ms: int = 0
    """The archive is late if it is older; 0 for never."""
    restorable_ms: int = 0
    """The time of the newest restore point, or a later one until which nothing has changed."""
    positions: dict[int, int] = {}
    """By group, the log index after which the archiver needs the entries."""
    fault: str = ""
    """Why the last archiver has given up."""
    unfinished: str = ""
    """The handle of the last file that a holder was allowed to complete."""
    files: int = 0
    """The holder's count of files at that one, by which a delayed request is recognized."""

    @property
    def dated_ms(self) -> int:
        """The time from which its age counts."""
        return self.restorable_ms or self.created_ms


class LeaseRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """The argument of `RAFTER.NODE ARCHIVE`, in JSON. Most fields are those of the record."""

    action: Literal["acquire", "renew", "release", "forget"]
    name: _Word
    holder: _Word = ""
    token: _Number = 0
    replaces: _Word = ""
    """A holder that is known to have ended, so that its lease need not expire."""
    location: _Text = ""
    lease_ms: _Number = 0
    age_max_ms: _Number = 0
    restorable_ms: _Number = 0
    positions: Annotated[dict[_Number, _Number], Meta(max_length=1 << 16)] | None = None
    fault: _Text = ""
    unfinished: _Handle = ""
    files: _Number = 0
    is_broken: bool = False
    """Whether the restore point that was reported last can no longer be restored."""


class ArchiveTable:
    """One shard's view of the records.

    A lease expires when this shard has seen no renewal for its duration, so clocks need not agree.
    """

    def __init__(
        self, elapsed_seconds: Callable[[], float], wall_seconds: Callable[[], float]
    ) -> None:
        self.records: Mapping[str, ArchiveRecord] = {}
        self._elapsed_seconds = elapsed_seconds
        self._wall_seconds = wall_seconds
        self._seen_seconds: dict[str, float] = {}

    def follow(self, records: Mapping[str, ArchiveRecord]) -> None:
        """Take the replicated records."""
        now_seconds = self._elapsed_seconds()
        self._seen_seconds = {
            name: self._seen_seconds[name] if self.records.get(name) == record else now_seconds
            for name, record in records.items()
        }
        self.records = records

    # Requests ---------------------------------------------------------------------------------

    def answer(self, text: str | bytes) -> tuple[dict[str, ArchiveRecord], Result]:
        """Return the records after a request, and the reply. Raises CommandError.

        Both count only if they replace exactly the current records. A grant is answered with the
        token and `unfinished`.
        """
        try:
            request = msgspec.json.decode(text, type=LeaseRequest)
        except (msgspec.MsgspecError, UnicodeError):
            raise CommandError("-ERR the request is not one of rafter-cli archive") from None
        name, records = request.name, dict(self.records)
        record = records.get(name)
        is_holder = record is not None and record.holder == request.holder
        if request.action in ("acquire", "forget"):
            if self._is_leased(name) and not is_holder and request.replaces != records[name].holder:
                raise CommandError(f"-LEASED {records[name].holder}")
            if request.action == "acquire":
                records = self._granted(request)
                return records, [records[name].token, records[name].unfinished.encode()]
            if record is None or not record.created_ms:
                raise CommandError(f"-NOARCHIVE There is no archive {name}; see rafter-cli status")
            del records[name]
            if record.unfinished == RECOVERED:
                records[name] = ArchiveRecord(0, unfinished=RECOVERED)
            return records, OK
        if record is None or not is_holder or record.token != request.token:
            raise CommandError("-NOLEASE The lease has ended")
        records[name] = replace(
            record,
            holder="" if request.action == "release" else record.holder,
            renewals=record.renewals + 1,
            restorable_ms=0 if request.is_broken else request.restorable_ms or record.restorable_ms,
            positions=record.positions if request.positions is None else request.positions,
            fault=request.fault or ("" if request.restorable_ms else record.fault),
            unfinished=request.unfinished if request.files > record.files else record.unfinished,
            files=max(request.files, record.files),
        )
        return records, OK

    def _granted(self, request: LeaseRequest) -> dict[str, ArchiveRecord]:
        """Return the records with a new lease. A new archive replaces one in the same place."""
        is_known = request.name in self.records or request.name == NEW_ARCHIVE
        records = {
            name: record
            for name, record in self.records.items()
            if is_known or record.location != request.location or self._is_leased(name)
        }
        count = sum(bool(record.created_ms) for record in records.values())
        if request.name not in records and count >= ARCHIVES_MAX:
            raise CommandError(
                f"-ERR The cluster has {ARCHIVES_MAX} archives; use rafter-cli archive --forget"
            )
        record = records.get(request.name) or records.get(RECOVERED) or ArchiveRecord(0)
        records[request.name] = replace(
            record,
            created_ms=record.created_ms or self._now_ms(),
            location=request.location,
            holder=request.holder,
            token=record.token + 1,
            files=0,
            lease_ms=request.lease_ms,
            age_max_ms=request.age_max_ms or record.age_max_ms,
        )
        return records

    def _is_leased(self, name: str) -> bool:
        record = self.records.get(name)
        if record is None or not record.holder:
            return False
        return (self._elapsed_seconds() - self._seen_seconds[name]) * 1000 < record.lease_ms

    # Reports ----------------------------------------------------------------------------------

    def positions(self) -> list[Mapping[int, int]]:
        """Return for each archive, by group, the log index after which it needs the entries."""
        return [record.positions for record in self._archives().values()]

    @property
    def newest_ms(self) -> int:
        """The time from which the age of the most recent archive counts; 0 without any."""
        return max((record.dated_ms for record in self._archives().values()), default=0)

    @property
    def due_ms(self) -> int:
        """The time from which an archive is late; 0 for never."""
        watched = (record for record in self._archives().values() if record.age_max_ms)
        return min((record.dated_ms + record.age_max_ms for record in watched), default=0)

    def rows(self) -> list[dict[bytes, bytes | int]]:
        """Describe the archives for RAFTER.STATUS."""
        now_ms = self._now_ms()
        return [
            {
                b"name": name.encode(),
                b"location": record.location.encode(),
                b"archiver": process_of(record.holder).encode() if self._is_leased(name) else b"",
                b"restorable_ms": record.restorable_ms,
                b"age_seconds": max(0, now_ms - record.dated_ms) // 1000,
                b"late": int(0 < record.age_max_ms < now_ms - record.dated_ms),
                b"error": record.fault.encode(),
            }
            for name, record in self._archives().items()
        ]

    def _archives(self) -> dict[str, ArchiveRecord]:
        return {
            name: record
            for name, record in self.records.items()
            if name != NEW_ARCHIVE and record.created_ms
        }

    def _now_ms(self) -> int:
        return round(self._wall_seconds() * 1000)


def process_of(holder: str) -> str:
    """Return the `host:pid` of a holder."""
    return holder.rpartition(":")[0]
