"""A password as the server keeps it."""

from hashlib import blake2b
from hmac import compare_digest
from secrets import token_bytes
from typing import Final

PASSWORD_BYTES_MAX: Final = 512
"""As in Redis. A longer attempt is not even hashed."""


class Password:
    """A password, kept as a salted digest, so that its text cannot leak."""

    __slots__ = ("_digest", "_salt")

    def __init__(self, password: bytes) -> None:
        if not 0 < len(password) <= PASSWORD_BYTES_MAX:
            raise ValueError(f"a password has 1 to {PASSWORD_BYTES_MAX} bytes")
        self._salt = token_bytes(16)
        self._digest = self._hash(password)

    def matches(self, attempt: bytes) -> bool:
        """Compare in constant time."""
        return len(attempt) <= PASSWORD_BYTES_MAX and compare_digest(
            self._hash(attempt), self._digest
        )

    def _hash(self, text: bytes) -> bytes:
        return blake2b(text, digest_size=32, salt=self._salt).digest()
