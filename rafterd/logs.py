"""Logging of a node: each event is one line on standard error, in logfmt or JSON.

Modules log a `LogEvent`, with loggers of the standard library below the name `rafter`:

    logger = logging.getLogger(f"rafter.{__name__}")
    logger.warning(LogEvent("shard died", shard=2, status="exit 1"))

Each fact becomes a field of the line. No fact has the name of a field that lines have anyway: `ts`,
`level`, `node`, `event`, `logger`, `exception`, and in a shard `shard`.

Each line is one write of at most LINE_BYTES_MAX bytes, so that lines of the supervisor and of the
shards never mix. For the journal of systemd (JOURNAL_STREAM) a line has a priority and no time.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Mapping
from datetime import UTC, datetime

from rafter_core.log_event import LogEvent, json_text, logfmt
from rafter_kv.terminal import printing

LINE_BYTES_MAX = 4096
"""PIPE_BUF: a write up to this size is atomic on a pipe."""

STDERR_DESCRIPTOR = 2


class LineFormatter(logging.Formatter):
    """Formats a record as one line of logfmt or JSON. `context` has fields for each line."""

    def __init__(
        self, line_format: str, *, is_journal: bool, context: Mapping[str, object]
    ) -> None:
        super().__init__()
        self._is_json = line_format == "json"
        self._is_journal = is_journal
        self._context = dict(context)

    def format(self, record: logging.LogRecord) -> str:
        """Return the line, without its newline."""
        fields: dict[str, object] = {}
        if not self._is_journal:
            fields["ts"] = _timestamp(record.created)
        fields["level"] = record.levelname.lower()
        fields |= self._context
        event = record.msg if isinstance(record.msg, LogEvent) else LogEvent(record.getMessage())
        fields["event"] = event.name
        fields["logger"] = _module(record)
        fields |= event.facts
        if record.exc_info:
            fields["exception"] = self.formatException(record.exc_info)
        line = json_text(fields) if self._is_json else logfmt(fields)
        return f"<{_priority(record.levelno)}>{line}" if self._is_journal else line


class LineHandler(logging.Handler):
    """Writes each record to a descriptor, in one system call. Records are lost if that fails."""

    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self._descriptor = descriptor

    def emit(self, record: logging.LogRecord) -> None:
        """Write one line, cut to LINE_BYTES_MAX."""
        try:
            data = self.format(record).encode(errors="backslashreplace")
        except Exception:  # noqa: BLE001 - a bad log call must not end the process
            data = f"level=error event=unprintable logger={_module(record)}".encode()
        if len(data) >= LINE_BYTES_MAX:
            data = data[: LINE_BYTES_MAX - 5] + b" ..."
        try:
            os.write(self._descriptor, data + b"\n")
        except OSError:
            return


def configure(
    level: str, line_format: str, context: Mapping[str, object], descriptor: int = STDERR_DESCRIPTOR
) -> None:
    """Set up logging for this process. A shard process calls it again, with its own `context`."""
    handler = LineHandler(descriptor)
    handler.setFormatter(
        LineFormatter(line_format, is_journal=_is_journal(os.environ, descriptor), context=context)
    )
    root = logging.getLogger()
    for old in root.handlers[:]:
        root.removeHandler(old)
    root.addHandler(handler)
    set_level(level)


def set_level(level: str) -> None:
    """Set the log level of this process: debug, info, warning or error."""
    logging.getLogger().setLevel(level.upper())


def print_error(problem: object) -> None:
    """Print why rafterd ends, as plain text. The journal gets the lines with the priority error."""
    is_journal = _is_journal(os.environ, STDERR_DESCRIPTOR)
    priority = f"<{_priority(logging.ERROR)}>" if is_journal else ""
    for line in str(problem).split("\n"):
        printing.complain(f"{priority}rafterd: {printing.printable(line)}")


def _is_journal(environment: Mapping[str, str], descriptor: int) -> bool:
    """Whether a descriptor writes to the journal, by the rule in systemd.exec(5)."""
    device, _, inode = environment.get("JOURNAL_STREAM", "").partition(":")
    try:
        status = os.fstat(descriptor)
    except OSError:
        return False
    return (device, inode) == (str(status.st_dev), str(status.st_ino))


def _module(record: logging.LogRecord) -> str:
    """Return the module name for one of rafter's loggers."""
    return record.name.removeprefix("rafter.")


def _timestamp(seconds: float) -> str:
    moment = datetime.fromtimestamp(seconds, UTC)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _priority(level: int) -> int:
    """Return the priority of syslog for a level, as in sd-daemon(3)."""
    if level >= logging.CRITICAL:
        return 2
    if level >= logging.ERROR:
        return 3
    if level >= logging.WARNING:
        return 4
    return 6 if level >= logging.INFO else 7
