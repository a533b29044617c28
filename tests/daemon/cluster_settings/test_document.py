from itertools import permutations

import pytest

from rafter_kv.server.front_end.acl.user import digest_of
from rafterd.cluster_settings.document import DELETIONS_KEPT, Document
from rafterd.cluster_settings.files import NodeFiles

OPEN = NodeFiles()
FIRST = NodeFiles(digest_of(b"first"), {b"app": b"user app on -@all"})
OTHER = NodeFiles(digest_of(b"other"), {b"bob": b"user bob on -@all"})
JOINED = 9


def founded(*nodes: NodeFiles) -> Document:
    document = Document.unpack(b"", [*range(len(nodes))])
    for node, files in enumerate(nodes):
        document.import_files(node, files, files.users)
    return Document.unpack(document.pack(), [])


def start(document: Document, node: int, files: NodeFiles) -> dict[bytes, bytes]:
    document.import_files(node, files, files.users)
    return document.users(node, files.users)


def test_an_upgrade_changes_the_users_of_no_node_and_protects_those_that_join() -> None:
    for nodes in permutations((OPEN, FIRST, OTHER, NodeFiles(acl=FIRST.acl))):
        document = founded(*nodes)
        for node, files in enumerate(nodes):
            assert start(document, node, files) == files.users
        assert start(document, JOINED, OPEN) in (FIRST.users, OTHER.users)


def test_a_deletion_reaches_nodes_with_users_of_their_own() -> None:
    document = founded(FIRST, OTHER)
    document.change_users({b"bob": b""}, FIRST.users)
    assert b"bob" not in start(document, 1, OTHER)


def test_neither_forgotten_settings_nor_the_files_of_a_new_node_change_users() -> None:
    document = founded(FIRST)
    assert start(document, 0, OPEN) == start(document, JOINED, OTHER) == FIRST.users


def test_an_edit_applies_everywhere_once_and_can_be_reverted() -> None:
    document = founded(FIRST, FIRST, FIRST)
    assert start(document, 0, OTHER) == start(document, 1, FIRST) == OTHER.users
    document.change_users({b"bob": b""}, FIRST.users)
    assert b"bob" not in start(document, 1, OTHER)
    assert start(document, 0, FIRST) == FIRST.users


def test_temporary_users_leave_nothing_behind() -> None:
    document = founded(FIRST)
    for line in (b"user eve on -@all", b""):
        document.change_users({b"eve": line}, FIRST.users)
    assert document == founded(FIRST)


@pytest.mark.parametrize("acl", [None, {b"default": b"user default on ~* +@all"}])
@pytest.mark.parametrize("accepted", [(b"old", b"new"), (b"new",)])
def test_a_new_password_in_the_files_keeps_the_permissions(
    acl: dict[bytes, bytes] | None, accepted: tuple[bytes, ...]
) -> None:
    old, new, unused = (NodeFiles(digest_of(each), acl) for each in (b"old", b"new", b"unused"))
    document = founded(old, old)
    restricted = b"user default on #%b ~app:* +@all -flushall"
    document.change_users({b"default": restricted % b" #".join(map(digest_of, accepted))}, {})
    for node in (0, 1):
        assert start(document, node, new) == {b"default": restricted % new.password}
    assert start(document, 0, unused) == {b"default": restricted % unused.password}


@pytest.mark.parametrize("later", [FIRST, OTHER, NodeFiles(FIRST.password)])
def test_a_disabled_default_user_stays_so_when_its_line_leaves_the_files(later: NodeFiles) -> None:
    document = founded(NodeFiles(acl={b"default": b"user default off -@all"}))
    assert start(document, 0, later)[b"default"] == b"user default off #%b -@all" % later.password


@pytest.mark.parametrize("state", [b"on", b"off"])
def test_a_forgotten_password_stays_although_the_default_line_has_none(state: bytes) -> None:
    acl = {b"default": b"user default %b ~* +@all" % state}
    document = founded(NodeFiles(FIRST.password, acl))
    users = {b"default": b"user default on #%b ~* +@all" % FIRST.password}
    document.change_users(users, {})
    assert start(document, 0, NodeFiles(acl=acl)) == users


def test_a_reset_takes_effect_once() -> None:
    document, files = founded(FIRST), NodeFiles(FIRST.password, reset=digest_of(b"new"))
    disabled = {b"default": b"user default off -@all"}
    opened = b"user default on #%b #%b ~* &* +@all" % (files.password, files.reset)
    for expected in (opened, disabled[b"default"]):
        document.change_users(disabled, FIRST.users)
        document.forget_deleted_users()
        document.import_reset(files)
        assert document.users(0, FIRST.users)[b"default"] == expected


def test_an_edit_of_the_default_line_applies_although_the_password_is_known() -> None:
    document = founded(FIRST)
    for rules in (b"~* +@all -keys", b"~* +@all -flushall"):
        files = NodeFiles(FIRST.password, {b"default": b"user default on " + rules})
        assert start(document, 0, files) == files.users
    document.keep_nodes([])
    assert document.imported.keys() == {b"app", b"default"}


def test_a_document_without_archives_is_the_same_as_in_version_0_3_0() -> None:
    """Otherwise nodes of the two versions would rewrite it in turn, forever."""
    old = (
        b"\x88\xa7initial\x80\xa7changed\x80\xa8original\x91\x01\xa5files\x80\xa8imported\x80"
        b"\xa5loads\x00\xa6values\x80\xa9backup_ms\x07"
    )
    assert Document.unpack(old, []).pack() == old


def with_user(number: int, password: bytes) -> NodeFiles:
    return NodeFiles(password, {b"u%05d" % number: b"user u%05d on -@all" % number})


@pytest.mark.slow
@pytest.mark.parametrize("first", [OPEN, with_user(0, b""), with_user(0, FIRST.password)])
def test_users_that_left_the_files_take_no_more_space_and_never_return(first: NodeFiles) -> None:
    document, local, sizes = founded(first, first), [first.users] * 2, []
    for number in range(1, 20 if first.acl else DELETIONS_KEPT + 20):
        files = with_user(number, first.password)
        if number == 3:
            local[1] = files.users  # it restarts
        for node in (0, 1):
            document.import_files(node, files, local[node])
            document.forget_deleted_users()
        if number < 20 or number > DELETIONS_KEPT:
            assert document.users(0, local[0]) == document.users(1, local[1]) == files.users
            sizes.append(len(document.pack()))
    assert sizes[-1] == sizes[-10]
    assert start(document, JOINED, with_user(number - 1, first.password)) == files.users


def test_a_document_of_level_6_is_written_back_unchanged() -> None:
    packed = (
        b"\x88\xa7initial\x80\xa7changed\x81\xc4\x01u\xc4\x00\xa8original\x91\x01\xa5files\x80"
        b"\xa8imported\x80\xa5loads\x00\xa6values\x80\xa9backup_ms\x07"
    )
    assert Document.unpack(packed, []).pack() == packed
