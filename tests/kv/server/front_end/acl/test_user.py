from rafter_kv.server.front_end.acl.user import EVERYTHING, User, digest_of


def test_an_enabled_user_is_authenticated_by_any_of_its_passwords() -> None:
    user = User(b"bob", passwords=(digest_of(b"one"), digest_of(b"two")))
    assert user.accepts(b"one")
    assert user.accepts(b"two")
    assert not user.accepts(b"three")
    assert not user._replace(is_on=False).accepts(b"one")
    assert user._replace(needs_no_password=True).accepts(b"whatever")
    assert not User(b"bob").accepts(b"")


def test_a_user_with_all_permissions_is_unrestricted() -> None:
    assert not EVERYTHING.is_restricted
    assert EVERYTHING._replace(commands=frozenset()).is_restricted
    assert EVERYTHING._replace(matches_key=lambda _, _access: True).is_restricted
    assert EVERYTHING._replace(matches_channel=lambda _: True).is_restricted


def test_a_definition_is_the_same_after_it_was_read_again() -> None:
    users = [User(b"bob", matches_key=lambda _, _access: True) for _ in range(2)]
    assert users[0] != users[1]
    assert users[0].definition == users[1].definition
    assert users[0].definition != users[0]._replace(is_on=False).definition
