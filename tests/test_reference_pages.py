import pytest

from tests.reference_pages import PAGES, ROOT


@pytest.mark.parametrize("path", PAGES)
def test_a_generated_file_is_current(path: str) -> None:
    assert (ROOT / path).read_text(encoding="utf-8") == "\n".join(PAGES[path]()), "run `make docs`"
