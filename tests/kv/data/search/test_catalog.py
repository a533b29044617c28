import pytest

from rafter_core.features import SEARCH_LEVEL, SEARCH_RULES_LEVEL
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


def at_level(level: int) -> Store:
    store = Store()
    store.groups[0].trailer = [0, [], level]
    return store


def texts(count: int) -> str:
    return " ".join(f"f{number} TEXT" for number in range(count))


def test_each_command_names_a_missing_index_as_redis_does() -> None:
    store = at_level(SEARCH_RULES_LEVEL)
    assert store.write("FT.DROPINDEX i") == "-Unknown Index name"
    assert store.write("FT.DROPINDEX i DD") == "-Unknown Index name"
    assert store.ask("FT.INFO i") == "-Unknown index name"
    assert store.ask("FT.AGGREGATE i *") == store.keys("*") == "-ERR i: no such index"


def test_only_alter_needs_an_option_to_pass_32_text_fields() -> None:
    store = at_level(SEARCH_RULES_LEVEL)
    store.write(f"FT.CREATE i SCHEMA {texts(33)}", "FT.ALTER i SCHEMA ADD more TEXT")
    store.write("HSET a f32 red more fox", f"FT.CREATE j SCHEMA {texts(32)}")
    assert store.keys("red fox") == ["a"]
    assert "MAXTEXTFIELDS" in store.write("FT.ALTER j SCHEMA ADD more TEXT")


def test_entries_of_level_5_keep_their_results() -> None:
    store = at_level(SEARCH_LEVEL)
    assert store.write(f"FT.CREATE i SCHEMA {texts(33)}") == (
        "-ERR Schema is limited to 32 TEXT fields without MAXTEXTFIELDS"
    )
    assert store.write("FT.DROPINDEX i") == "-ERR i: no such index"
