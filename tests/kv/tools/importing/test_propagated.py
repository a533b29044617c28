import pytest

from rafter_kv.tools.importing.propagated import (
    drops_documents,
    is_about_indexes,
    spec_of,
    translated,
)


@pytest.mark.parametrize(
    ("written", "sent"),
    [
        (b"set k v", b"SET k v"),
        (b"publish __sentinel__:hello x", b""),
        (
            b"xadd s KEEPREF IDMP p 1 MAXLEN = 5 LIMIT 9 1-1 limit 3",
            b"XADD s 1-1 limit 3;XIDMPRECORD s p 1 1-1;XTRIM s MAXLEN = 5",
        ),
        (b"XADD s NOMKSTREAM ACKED IDMP p * 1-1 f v", b"XADD s 1-1 f v;XIDMPRECORD s p * 1-1"),
        (b"XADD s IDMP p 1 * f v", b""),
        (b"XADD s MAXLEN ~ 1 idmpauto p * f v", b""),
        (b"XTRIM s DELREF MINID = 5 LIMIT 0", b"XTRIM s DELREF MINID = 5"),
        (b"XTRIM s MINID 5 ACKED", b"XTRIM s MINID 5 ACKED"),
        (b"MSETEX 2 a 1 b 2 NX PXAT 7", b"SET a 1 PXAT 7;SET b 2 PXAT 7"),
        (b"MSETEX 1 a 1 EX 5 PXAT 7", b"SET a 1 PXAT 7"),
    ],
)
def test_commands_keep_their_effect(written: bytes, sent: bytes) -> None:
    assert b";".join(map(b" ".join, translated(written.split()))) == sent


def test_only_executable_commands_have_a_declaration() -> None:
    assert spec_of(b"XGROUP create s g 0".split()) is not None
    assert spec_of([b"SET", b"k"]) is None
    assert spec_of([b"JSON.SET", b"k"]) is None


@pytest.mark.parametrize(
    ("line", "drops"),
    [
        ("FT._CREATEIFNX i SCHEMA DD TAG", False),
        ("_FT.ALIASADD a i", False),
        ("FT._DROPINDEXIFX i", False),
        ("FT._DROPINDEXIFX i _FORCEKEEPDOCS", False),
        ("FT.DROP i keepdocs", False),
        ("FT._DROPIFX i", True),
        ("FT.DROPINDEX i dd", True),
    ],
)
def test_only_some_commands_about_indexes_delete_keys(line: str, drops: bool) -> None:
    command = line.encode().split()
    assert (is_about_indexes(command), drops_documents(command)) == (True, drops)


def test_a_search_command_that_writes_a_key_is_not_about_indexes() -> None:
    assert not is_about_indexes([b"FT.SUGADD", b"key", b"word", b"1"])
