"""A group with one stream, `s`, at a chosen feature level."""

import time
from typing import Any

from rafter_core.features import FEATURE_LEVEL
from rafter_core.sessions.batch import Batch, pack_payload, with_trailer
from rafter_core.slices import finish
from rafter_core.state_machine import Update
from rafter_kv.data.commands.newer_payloads import permitted
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.state.digest import StateDigest
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.results import NO_ARRAY


class Group:
    """A state machine that applies each command as an entry."""

    def __init__(self, script: str = "", level: int = FEATURE_LEVEL) -> None:
        self.machine, self.level, self.index = KeyValueMachine(), level, 0
        self.now_ms = time.time_ns() // 1_000_000
        for line in filter(None, script.split(";")):
            self(line)

    def __call__(self, line: str, *more: bytes) -> Any:
        words = [*line.encode().split(), *more]
        if words[0] in (b"XGROUP", b"XINFO"):
            words[0] += b"|" + words[1]
        self.index += 1
        batch = Batch(1, 7, self.index, self.index, [tuple(permitted(words))])
        payload = with_trailer(pack_payload(self.now_ms, [batch]), [1 << 61, [], self.level])
        outcomes: Any = self.machine.update([Update(self.index, payload, None)])
        return outcomes[0][0].results[0]

    def claimed(self, options: str) -> list[bytes]:
        reply = self(f"XREADGROUP GROUP g b {options} STREAMS s >")
        return [] if reply[0] == NO_ARRAY else [entry[0] for entry in reply[2]]

    def info(self) -> dict[bytes, Any]:
        reply = self("XINFO STREAM s")
        return dict(zip(reply[1::2], reply[2::2], strict=True))

    def digest(self) -> int:
        digest = StateDigest(self.machine.databases, self.now_ms, 0, BUCKET_COUNT)
        try:
            return finish(digest.compute())
        finally:
            digest.close()

    def check_used(self) -> None:
        """Check that it has the state that USED leaves."""
        first, second = (entry[0] for entry in self("XRANGE s 4 +"))
        assert self("XADD s IDMP p 1 * other fields") == first
        assert self("XADD s IDMPAUTO q * g w f v f v") == second
        assert self.info()[b"idmp-duration"] == 500
        assert [each[2] for each in self("XINFO CONSUMERS s g")] == [b"a"]
        assert self("XPENDING s g 3 3 1") == [[b"3-0", b"", -1, (1 << 63) - 1]]
        assert self.claimed("CLAIM 400000") == [b"3-0", b"1-0", first, second]
