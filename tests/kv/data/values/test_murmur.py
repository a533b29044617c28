import pytest

from rafter_kv.data.values.murmur import murmur_word


@pytest.mark.parametrize(
    ("data", "digest"),
    [
        (b"", 0xD8DFEA6585BC9732),
        (b"a", 0x53D2470A9B43B1A7),
        (b"12345678", 0x95EBB86389132953),
        (b"123456789", 0x217532CB09F2A44D),
    ],
)
def test_the_hash_is_that_of_the_published_function(data: bytes, digest: int) -> None:
    assert murmur_word(data, 0xADC83B19) % (1 << 64) == digest
