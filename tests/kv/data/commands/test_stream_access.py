import pytest

from rafter_kv.data.commands.stream_access import entry_replies, read_stream, take_group
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.id_table import SEQUENCE_BITS
from rafter_kv.data.values.stream import Stream
from rafter_kv.results import WRONG_TYPE, CommandError


def with_stream() -> KeySpace:
    keyspace, stream = KeySpace(), Stream()
    stream.append(5 << SEQUENCE_BITS | 1, [b"f", b"v"])
    stream.add_group(b"g", 0, 0)
    keyspace.put(b"s", stream)
    keyspace.put(b"text", b"v")
    return keyspace


def test_a_value_of_another_type_is_an_error_and_a_missing_one_is_not() -> None:
    keyspace = with_stream()
    assert read_stream(keyspace, b"nothing", 0) is None
    with pytest.raises(CommandError) as caught:
        read_stream(keyspace, b"text", 0)
    assert caught.value.line == WRONG_TYPE


@pytest.mark.parametrize(("key", "group"), [(b"nothing", b"g"), (b"s", b"h")])
def test_an_error_names_the_key_and_the_group_that_is_not_there(key: bytes, group: bytes) -> None:
    keyspace = with_stream()
    assert take_group(keyspace, b"s", b"g", 0)[1].last_id == 0
    with pytest.raises(CommandError) as caught:
        take_group(keyspace, key, group, 0)
    names = f"'{key.decode()}' or consumer group '{group.decode()}'"
    assert caught.value.line == f"-NOGROUP No such key {names}"


@pytest.mark.slow
def test_entries_are_shown_with_their_fields() -> None:
    stream = read_stream(with_stream(), b"s", 0)
    assert stream is not None
    assert entry_replies(stream.entries.spans(0, 1 << 100, 0)) == [[b"5-1", [b"f", b"v"]]]
