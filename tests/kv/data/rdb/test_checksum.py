from rafter_kv.data.rdb.checksum import crc64


def test_the_checksum_is_that_of_redis() -> None:
    """The value stands in Redis's crc64.c."""
    assert crc64(b"123456789") == 0xE9C6D914C4B8D9CA
    assert crc64(b"") == 0


def test_a_checksum_can_be_computed_incrementally() -> None:
    assert crc64(memoryview(b"6789"), crc64(b"12345")) == crc64(b"123456789")
    assert crc64(b"", 5) == 5
