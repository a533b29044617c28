"""An ACL user and its permissions."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256
from hmac import compare_digest
from typing import Final, NamedTuple

from rafter_kv.password import PASSWORD_BYTES_MAX

DEFAULT_USER: Final = b"default"
READ: Final = 1
WRITE: Final = 2
READ_WRITE: Final = READ | WRITE
_KEY_SIGNS: Final = {READ: b"%R~", WRITE: b"%W~"}


class User(NamedTuple):
    """A user's permissions, which `rafter_kv.server.commands.user_rules` builds from rules.

    `commands` has the full names, such as CONFIG|GET; None stands for all. `patterns` and
    `channels` are the patterns of keys and channels, `matches_key` and `matches_channel` tell what
    they match; these are None if that is everything. `passwords` are digests in hexadecimal.
    `rules` are those about commands, as ACL LIST shows them.

    `limited_patterns` give only READ or only WRITE access; `matches_key` takes the access needed.
    `selectors` are further sets of permissions: a command is allowed if one set allows all of it.
    """

    name: bytes
    is_on: bool = True
    needs_no_password: bool = False
    passwords: tuple[bytes, ...] = ()
    commands: frozenset[bytes] | None = None
    rules: tuple[bytes, ...] = (b"+@all",)
    patterns: tuple[bytes, ...] = (b"*",)
    channels: tuple[bytes, ...] = (b"*",)
    limited_patterns: tuple[tuple[bytes, int], ...] = ()
    selectors: tuple[User, ...] = ()
    matches_key: Callable[[bytes, int], bool] | None = None
    matches_channel: Callable[[bytes], bool] | None = None

    @property
    def is_restricted(self) -> bool:
        """Whether its commands need permission checks."""
        return not (
            self.commands is None and self.matches_key is None and self.matches_channel is None
        )

    @property
    def packed_rules(self) -> bytes:
        """Its name and permissions, for the node that runs its script; empty if it has all."""
        if not self.is_restricted:
            return b""
        return b" ".join([self.name, *self.permissions])

    @property
    def key_rules(self) -> list[bytes]:
        """The rules about keys."""
        limited = [key_rule(pattern, access) for pattern, access in self.limited_patterns]
        return [*limited, *[b"~" + pattern for pattern in self.patterns]]

    @property
    def permissions(self) -> list[bytes]:
        """The rules about keys, channels and commands, and the selectors."""
        selectors = [b"(%b)" % b" ".join(each.permissions) for each in self.selectors]
        return [*self.key_rules, *[b"&" + each for each in self.channels], *self.rules, *selectors]

    @property
    def definition(self) -> tuple[object, ...]:
        """A value that is equal for identically defined users."""
        return self.name, self.is_on, self.needs_no_password, self.passwords, self.permissions

    def accepts(self, attempt: bytes) -> bool:
        """Return whether a password is valid for this user."""
        if not self.is_on or len(attempt) > PASSWORD_BYTES_MAX:
            return False
        digest = digest_of(attempt)
        return self.needs_no_password or any(
            compare_digest(digest, password) for password in self.passwords
        )


def key_rule(pattern: bytes, access: int) -> bytes:
    """Return the rule that gives only READ or only WRITE access to a pattern."""
    return _KEY_SIGNS[access] + pattern


def digest_of(password: bytes) -> bytes:
    """Return a password's hash as ACL files store it."""
    return sha256(password).hexdigest().encode()


EVERYTHING: Final = User(DEFAULT_USER)
"""The unrestricted user, who has the server's password."""
INTERNAL: Final = User(DEFAULT_USER)
"""The user of the server's connections to itself. ACL changes do not affect it."""
