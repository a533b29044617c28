"""CLIENT TRACKING of one connection: which keys it wants to hear of when they change."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from rafter_kv.front_end.redirect import Redirect

OPT_IN: Final = "optin"
OPT_OUT: Final = "optout"


class ClientTracking:
    """What a client asked for. `mode` is OPT_IN, OPT_OUT, or "" for all that it reads.

    With `is_broadcast` it hears of all keys that begin with one of `prefixes`, read or not.
    `has_chosen` says that CLIENT CACHING came before the present command, and `has_keys` that the
    requests at hand read or change keys.
    """

    __slots__ = (
        "has_chosen",
        "has_keys",
        "is_broadcast",
        "is_noloop",
        "mode",
        "prefixes",
        "redirect",
    )

    def __init__(self, mode: str, *, is_broadcast: bool, is_noloop: bool) -> None:
        self.mode = mode
        self.is_broadcast = is_broadcast
        self.is_noloop = is_noloop
        self.has_chosen = False
        self.has_keys = False
        self.prefixes: list[bytes] = []
        self.redirect: Redirect | None = None

    @property
    def redirect_id(self) -> int:
        """The id of the connection that gets the invalidations; 0 without REDIRECT."""
        return 0 if self.redirect is None else self.redirect.client_id

    def takes_next(self) -> bool:
        """Tell whether the client will remember what the next command reads. Once for each."""
        has_chosen, self.has_chosen = self.has_chosen, False
        if self.is_broadcast:
            return False
        if self.mode == OPT_IN:
            return has_chosen
        return not (self.mode == OPT_OUT and has_chosen)
