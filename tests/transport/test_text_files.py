import pytest

from rafter_transport.text_files import (
    EncodingError,
    decode_text,
    wide_encoding,
    without_byte_order_mark,
)

TEXT = '[node]\ndata_dir = "größe"\n'


def test_utf_8_is_read_with_and_without_a_byte_order_mark() -> None:
    for encoding in ("utf-8", "utf-8-sig"):
        data = TEXT.encode(encoding)
        assert decode_text(data) == TEXT
        assert without_byte_order_mark(data) == TEXT.encode()


@pytest.mark.parametrize(
    ("encoding", "name"),
    [
        ("utf-16", "UTF-16"),
        ("utf-16-le", "UTF-16"),
        ("utf-16-be", "UTF-16"),
        ("utf-32", "UTF-32"),
    ],
)
def test_wide_encodings_are_named_with_and_without_their_mark(encoding: str, name: str) -> None:
    data = TEXT.encode(encoding)
    assert wide_encoding(data) == name
    with pytest.raises(EncodingError, match=f"saved as {name}: save it as UTF-8"):
        decode_text(data)


@pytest.mark.parametrize("encoding", ["latin-1", "gb2312"])
def test_a_legacy_encoding_is_found_at_its_line(encoding: str) -> None:
    text = TEXT.replace("größe", "数据" if encoding == "gb2312" else "größe")
    with pytest.raises(EncodingError, match="is not UTF-8") as caught:
        decode_text(text.encode(encoding))
    assert caught.value.line == 2


@pytest.mark.parametrize("data", [b"", b"\0", b"\0\0\0\0", b"a\0", bytes(range(256))])
def test_bytes_with_a_zero_are_not_taken_for_a_wide_encoding(data: bytes) -> None:
    assert wide_encoding(data) is None
