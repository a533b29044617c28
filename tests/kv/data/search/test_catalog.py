import pytest

from tests.kv.data.search.kit import Store, indexed


def test_an_alias_names_an_index_until_that_is_dropped() -> None:
    store = indexed("t TAG", "HSET a t x", "FT.CREATE j PREFIX 1 b SCHEMA t TAG", "FT.ALIASADD x i")
    assert store.ask("FT.SEARCH x * NOCONTENT") == [1, b"a"]
    assert store.write("FT.ALIASADD x j") == "-ERR Alias already exists"
    assert "conflicts" in store.write("FT.ALIASUPDATE i j")
    assert "alias" in store.write("FT.CREATE x SCHEMA t TAG")
    store.write("FT.ALIASUPDATE x j")
    assert store.ask("FT.SEARCH x * NOCONTENT") == [0]
    assert store.ask("FT._LIST") == [b"i", b"j"]
    store.write("FT.DROPINDEX x")
    assert store.ask("FT._LIST") == [b"i"]
    assert store.write("FT.ALIASDEL x") == "-ERR Alias does not exist"


def test_added_fields_cover_existing_documents() -> None:
    store = indexed("t TAG", "HSET a t x n 1")
    assert store.write("FT.ALTER i SCHEMA ADD n NUMERIC") == "+OK"
    assert store.keys("@n:[1 1] @t:{x}") == ["a"]
    assert "Duplicate field" in store.write("FT.ALTER i SCHEMA ADD n TEXT")
    assert "option of the last field" in store.write("FT.ALTER i SCHEMA ADD sortable x TAG")


@pytest.mark.parametrize(("option", "left"), [("", 4), ("DD", 2)])
def test_only_dd_deletes_documents_and_no_other_keys(option: str, left: int) -> None:
    writes = "HSET d:1 n 1", "HSET d:2 n unsuitable", "SET d:3 text", "HSET other n 1"
    store = indexed("n NUMERIC", *writes, head="PREFIX 1 d:")
    assert store.write(f"FT.DROPINDEX i {option}") == "+OK"
    assert store.groups[0].machine.key_count == left
    store.groups[0].restart_follower()


def test_a_refused_definition_changes_nothing() -> None:
    store = Store()
    assert store.write(f"FT.CREATE {'i' * 300} SCHEMA t TAG").startswith("-ERR the name")
    assert store.write("FT.CREATE i SCHEMA t TAG u").startswith("-ERR")
    assert store.write("FT.DROPINDEX i") == "-ERR i: no such index"
    assert store.ask("FT._LIST") == []
