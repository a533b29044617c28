import click
import pytest
from click.testing import CliRunner

from rafter_kv.tools.cli.commands import TextCommand


@click.command(cls=TextCommand)
@click.argument("texts", nargs=-1)
@click.option("-x", "is_flag", is_flag=True)
@click.option("--ttl", type=float)
@click.option("-o", "--output")
def command(texts: tuple[str, ...], is_flag: bool, ttl: float | None, output: str | None) -> None:
    click.echo(repr((texts, is_flag, ttl, output)))


def result_of(*arguments: str) -> str:
    return CliRunner().invoke(command, arguments).output.splitlines()[-1]


@pytest.mark.parametrize(
    "text", ["-5", "-1.5e3", "-", "- item", "-----BEGIN KEY-----\nA", "--\n", "-é", "-x y", ""]
)
def test_text_that_is_not_an_option_needs_no_escaping(text: str) -> None:
    assert result_of("k", text) == repr((("k", text), False, None, None))
    assert result_of(text, "-x", "k", "--ttl", "5") == repr(((text, "k"), True, 5.0, None))


def test_options_keep_their_values() -> None:
    assert result_of("k", "--ttl", "-5", "-xo", "json", "-7") == repr(
        (("k", "-7"), True, -5.0, "json")
    )
    assert result_of("-ojson", "k", "--output=plain") == repr((("k",), False, None, "plain"))
    assert result_of("k", "-5", "--ttl") == "Error: Option '--ttl' requires an argument."


def test_text_that_looks_like_an_option_is_accepted_after_two_dashes() -> None:
    assert "put '--' before arguments that start with '-'" in result_of("k", "--hello")
    assert result_of("-x", "--", "k", "--hello", "-x") == repr(
        (("k", "--hello", "-x"), True, None, None)
    )
