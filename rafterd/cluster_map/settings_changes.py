"""The users and settings in the cluster's map: one document, replaced by compare-and-set.

The map does not interpret the document; `rafterd.cluster_settings.document` does.
"""

from typing import Annotated, Final

from msgspec import Meta

from rafterd.cluster_map.layout import MapRecord, Uint64

DOCUMENT_BYTES_MAX: Final = 3 << 20
TOKENS_MAX: Final = 128
_BLOCK_BYTES: Final = 512

Document = Annotated[bytes, Meta(max_length=DOCUMENT_BYTES_MAX)]


class ChangeSettings(MapRecord, frozen=True, tag="settings"):
    """Replace the document if it still has `version`."""

    version: Uint64
    token: Uint64
    document: Document

    def __repr__(self) -> str:
        """Leave out the document, which has hashes of passwords."""
        return f"ChangeSettings(version={self.version})"


class PatchSettings(MapRecord, frozen=True, tag="settings-patch"):
    """A `ChangeSettings` that keeps the start of the document, as the leader logs it.

    So the renewal of an archiver's lease does not log all users again.
    """

    version: Uint64
    token: Uint64
    kept_bytes: Uint64
    rest: Document

    def __repr__(self) -> str:
        """Leave out the document, which has hashes of passwords."""
        return f"PatchSettings(version={self.version})"


class Settings(MapRecord, frozen=True):
    """The document, and the tokens of the latest changes, by which senders recognize theirs."""

    version: Uint64 = 0
    tokens: Annotated[tuple[Uint64, ...], Meta(max_length=TOKENS_MAX)] = ()
    document: Document = b""

    @property
    def is_marked_as_new(self) -> bool:
        """Whether the last change was `MARK_AS_NEW`."""
        return self.version > 0 and not self.document

    def after(self, change: ChangeSettings | PatchSettings) -> "Settings":
        """Return the settings after a change. A change based on another version has no effect."""
        if change.version != self.version:
            return self
        tokens = (*self.tokens, change.token)[-TOKENS_MAX:]
        if isinstance(change, ChangeSettings):
            return Settings(self.version + 1, tokens, change.document)
        return Settings(self.version + 1, tokens, self.document[: change.kept_bytes] + change.rest)

    def patch(self, change: ChangeSettings) -> PatchSettings:
        """Return a change of this version without the bytes at the start that stay the same."""
        old, new, kept = self.document, change.document, 0
        while (
            kept < len(old) and old[kept : kept + _BLOCK_BYTES] == new[kept : kept + _BLOCK_BYTES]
        ):
            kept += _BLOCK_BYTES
        return PatchSettings(change.version, change.token, kept, new[kept:])


NO_SETTINGS: Final = Settings()
MARK_AS_NEW: Final = ChangeSettings(0, 0, b"")
"""Logged at bootstrap. It tells the node that begins the document to use the defaults of new
clusters. Otherwise these could not be told from a cluster that is older than the document."""
