import pytest

from rafter_kv.terminal.password_file import password_in


@pytest.mark.parametrize("data", [b"%s", b"%s\n", b"%s\r\n", b"%s\n\n", b"\xef\xbb\xbf%s\r\n"])
def test_the_password_is_the_one_line_however_it_was_saved(data: bytes) -> None:
    assert password_in(data % b" p\xc3\xa9 ") == b" p\xc3\xa9 "


def test_another_encoding_is_named_and_the_password_is_not() -> None:
    with pytest.raises(ValueError, match="is saved as UTF-16: save it as UTF-8") as caught:
        password_in("hidden\n".encode("utf-16"))
    assert "hidden" not in str(caught.value)


@pytest.mark.parametrize("data", [b"", b"\r\n", b"a\nb", b"x" * 513])
def test_what_is_not_one_line_is_refused(data: bytes) -> None:
    with pytest.raises(ValueError, match="one line of 1 to 512 bytes"):
        password_in(data)
