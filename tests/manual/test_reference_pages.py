import pytest

from rafter_kv.tools.cli.commands import cli
from rafterd.main import main
from tools.manual.reference_pages import PAGES, ROOT, commands, options


def test_every_command_and_option_has_help() -> None:
    for name, command in (*commands("rafterd", main), *commands("rafter-cli", cli)):
        assert command.help, name
        assert [option for option, text in options(command) if not text[:1].isupper()] == [], name


@pytest.mark.parametrize("path", PAGES)
def test_a_generated_file_is_current(path: str) -> None:
    assert (ROOT / path).read_text(encoding="utf-8") == "\n".join(PAGES[path]()), "run `make docs`"
