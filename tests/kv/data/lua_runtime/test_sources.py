import pytest

from rafter_kv.data.lua_runtime.sources import read_library, read_script
from rafter_kv.results import CommandError


def test_the_first_line_of_a_script_names_its_flags() -> None:
    assert read_script(b"return 1") == (b"return 1", None)
    assert read_script(b"#!lua\nreturn 1") == (b"\nreturn 1", frozenset())
    script = read_script(b"#!lua flags=no-writes,allow-oom\nreturn 1")
    assert script == (b"\nreturn 1", frozenset((b"no-writes", b"allow-oom")))


@pytest.mark.parametrize(
    ("source", "message"),
    [
        (b"#!lua", "Invalid script shebang"),
        (b"#!js\n1", "Unexpected engine in script shebang: #!js"),
        (b"#!lua flags=fast\n1", "Unexpected flag in script shebang: fast"),
        (b"#!lua name=x\n1", "Unknown lua shebang option: name=x"),
    ],
)
def test_an_invalid_shebang_is_refused(source: bytes, message: str) -> None:
    with pytest.raises(CommandError, match=message):
        read_script(source)


def test_the_first_line_of_a_library_names_it() -> None:
    assert read_library(b"#!lua name=my_lib\nx") == (b"my_lib", b"\nx")
    assert read_library(b"#!LUA NAME=lib\nx").name == b"lib"


@pytest.mark.parametrize(
    ("source", "message"),
    [
        (b"return 1", "Missing library metadata"),
        (b"#!lua name=x", "Invalid library metadata"),
        (b"#!lua\nx", "Library name was not given"),
        (b"#!lua name=a name=b\nx", "name argument was given multiple times"),
        (b"#!lua flags=x\nx", "Invalid metadata value given: flags=x"),
        (b"#!lua name=a-b\nx", "can only contain letters"),
        (b"#!js name=a\nx", "Engine 'js' not found"),
    ],
)
def test_a_library_without_a_name_is_refused(source: bytes, message: str) -> None:
    with pytest.raises(CommandError, match=message):
        read_library(source)
