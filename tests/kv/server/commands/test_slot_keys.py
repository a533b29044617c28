from collections.abc import Iterator

import pytest

from rafter_kv.slots import slot_of
from tests.kv.fake_front_end import serving
from tests.support.raw_client import RawClient

KEYS = 3000
"""More than one page in each group."""


@pytest.fixture(scope="module")
def client() -> Iterator[RawClient]:
    with serving() as server, RawClient(server.port) as connected:
        for number in range(KEYS):
            connected.send(b"SET {here}%d 1\r\nSET other%d 1\r\n" % (number, number))
        for _ in range(2 * KEYS):
            assert connected.reply() == b"+OK\r\n"
        yield connected


def test_the_keys_of_a_slot_are_counted_and_listed(client: RawClient) -> None:
    slot = b"%d" % slot_of(b"here")
    others = sum(slot_of(b"other%d" % number) == slot_of(b"here") for number in range(KEYS))
    assert client.command(b"CLUSTER", b"COUNTKEYSINSLOT", slot) == b":%d\r\n" % (KEYS + others)
    for count in (0, 5, KEYS):
        reply = client.command(b"CLUSTER", b"GETKEYSINSLOT", slot, b"%d" % count)
        keys = reply.split(b"\r\n")[2::2]
        assert len({*keys}) == count
        assert {slot_of(key) for key in keys} <= {int(slot)}


@pytest.mark.parametrize(
    ("words", "error"),
    [
        (b"COUNTKEYSINSLOT x", b"-ERR value is not an integer or out of range"),
        (b"COUNTKEYSINSLOT 16384", b"-ERR Invalid slot"),
        (b"GETKEYSINSLOT 1 x", b"-ERR value is not an integer or out of range"),
        (b"GETKEYSINSLOT 1 -1", b"-ERR Invalid slot or number of keys"),
    ],
)
def test_an_invalid_slot_is_refused(client: RawClient, words: bytes, error: bytes) -> None:
    assert client.command(b"CLUSTER", *words.split()) == error + b"\r\n"


def test_a_transaction_may_ask_for_the_keys_of_a_slot(client: RawClient) -> None:
    client.command(b"MULTI")
    client.command(b"CLUSTER", b"GETKEYSINSLOT", b"%d" % slot_of(b"here"), b"1")
    assert client.command(b"EXEC").startswith(b"*1\r\n*1\r\n$")
