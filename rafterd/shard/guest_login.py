"""The login of a gateway at a peer port without TLS, as a user that may start a gateway.

It is the user's name and HMACs of the node's challenge, keyed with the hashes of its passwords.
"""

import hmac
from collections.abc import Mapping

from rafter_kv.server.front_end.acl.user import DEFAULT_USER, User, digest_of
from rafter_transport.handshake import Refusal
from rafter_transport.registry import LOGIN
from rafterd.config.schema import Config
from rafterd.config.secret_file import LOGIN_ADVICE


def gateway_user(users: Mapping[bytes, User], name: bytes) -> User | None:
    """Return the user of this name, or the default user for none, if it may start a gateway."""
    user = users.get(name or DEFAULT_USER)
    sets = [each.commands for each in (user, *user.selectors)] if user and user.is_on else []
    return user if any(each is None or b"RAFTER.NODE|GATEWAY" in each for each in sets) else None


def _proof(key: bytes, challenge: bytes) -> bytes:
    return hmac.digest(key, b"gateway " + challenge, "sha256").hex().encode()


def make_login(users: Mapping[bytes, User], own: tuple[bytes, bytes], challenge: bytes) -> bytes:
    """Prove the configured password, and those that the user has got since, as `users` show."""
    name, password = own
    user = gateway_user(users, name)
    keys = [digest_of(password), *(user.passwords[-16:] if user else ())]  # a frame is limited
    return b" ".join([name, *(_proof(key, challenge) for key in keys)])


def check_login(
    users: Mapping[bytes, User], config: Config, challenge: bytes, login: bytes
) -> Refusal | None:
    """Return why a login is refused, or None. It cannot show a client certificate."""
    name, *proofs = login.split(b" ")
    user = gateway_user(users, name)
    if user is not None and user.needs_no_password and not config.client.tls_ca:
        return None
    expected = [_proof(key, challenge) for key in user.passwords] if user else []
    if any(hmac.compare_digest(one, other) for one in expected for other in proofs):
        return None
    return Refusal(LOGIN, f"the gateway has no valid user and password: {LOGIN_ADVICE}")
