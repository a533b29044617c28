"""The generated pages are current and complete."""

import re
from importlib import import_module

import pytest

from rafter_kv.server.commands.table import COMMANDS
from rafterd.config.schema import SETTINGS
from tools.manual import cli_page, configuration_page, library_page
from tools.manual.generated import FILES, text_of
from tools.manual.markup import ROOT


def page(name):
    return (ROOT / f"docs/reference/{name}.md").read_text("utf-8")


@pytest.mark.slow
@pytest.mark.parametrize("name", FILES)
def test_a_generated_file_is_current(name):
    assert (ROOT / name).read_text("utf-8") == text_of(name), "run `make docs`"


@pytest.mark.parametrize("program", cli_page.PROGRAMS)
def test_every_command_and_option_has_help(program):
    for name, command in cli_page.commands(program, cli_page.PROGRAMS[program]):
        assert command.help, name
        options = cli_page.options(command)
        assert [option for option, text in options if not text[:1].isupper()] == [], name


def test_every_command_of_the_server_is_listed():
    listed = {name.encode() for name in re.findall(r"`([^` ]+)", page("commands"))}
    assert COMMANDS.keys() - listed == set()


@pytest.mark.parametrize("module", library_page.MODULES + library_page.LAYERS)
def test_the_library_reference_has_every_exported_name(module):
    described = re.findall(r"^(?:### |- `(?:await )?)(\w+)", page("library"), re.MULTILINE)
    if module in library_page.LAYERS:
        described = re.findall(r"`(\w+)`", page("library").partition(f"**`{module}`:**")[2])
    assert {*import_module(module).__all__} - {*described} == set()


def test_the_library_reference_has_signatures_with_their_default_timeouts():
    assert "`await propose(command, *, timeout=5.0)`" in page("library")
    assert re.findall(r"=<[^`]*", page("library")) == [], "a default has no readable form"


def test_directives_of_redis_are_mapped_to_settings_that_exist():
    named = re.findall(r"`(\w+\.\w+)`", " ".join(configuration_page.REDIS_DIRECTIVES.values()))
    assert {*named, *configuration_page.DERIVED_DEFAULTS} - SETTINGS.keys() == set()
