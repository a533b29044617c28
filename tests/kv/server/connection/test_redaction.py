import re

import pytest

from rafter_kv.server.connection.redaction import without_secrets

COMMANDS = b"""\
AUTH [secret]
auth [user] [secret]
HELLO 3
HELLO 3 auth [user] [secret] SETNAME me
HELLO 3 AUTH [user]
HELLO 2 SETNAME auth AUTH [user] [secret]
HELLO 2 AUTH [user] [secret] AUTH [other] [secret]
HELLO 2 SETNAME AUTH [user] [secret]
HELLO AUTH [user] [secret]
ACL setuser bob [on] [>secret]
ACL SETUSER [>secret]
ACL DRYRUN bob auth [secret]
ACL DRYRUN bob GET key
ACL DRYRUN bob
CONFIG SET timeout 0 MasterAuth [secret]
CONFIG SET primaryauth [secret]
CONFIG SET requirepass [two] [words]
CONFIG SET tls-key-file-pass [secret]
CONFIG GET requirepass timeout
SENTINEL SET mymaster auth-pass [secret]
MIGRATE auth 1 auth 0 5 COPY AUTH [secret] REPLACE
MIGRATE host 1 key 0 5 AUTH [user] [secret]
MIGRATE host 1 key AUTH [secret]
MIGRATE host 1  0 5 KEYS author AUTH [secret]
COMMAND GETKEYS migrate host 1 key 0 5 AUTH2 [user] [secret]
ACL DRYRUN bob command getkeysandflags AUTH [secret]"""


@pytest.mark.slow
@pytest.mark.parametrize("line", COMMANDS.splitlines())
def test_only_the_arguments_in_brackets_are_redacted(line: bytes) -> None:
    shown = without_secrets(line.translate(None, b"[]").split(b" "))
    assert b" ".join(shown) == re.sub(rb"\[.*?]", b"(redacted)", line)


def test_the_database_prefix_is_removed() -> None:
    assert [*without_secrets([b"@3", b"GET", b"AUTH"])] == [b"GET", b"AUTH"]


@pytest.mark.parametrize(
    "command",
    [
        [b"HELLO", b"3", *[b"SETNAME", b"me"] * 1000],
        [b"COMMAND", b"GETKEYS"] * 1000,
        [b"CONFIG", b"SET", *[b"timeout", b"0"] * 1000],
    ],
    ids=["options", "nested commands", "parameters"],
)
def test_only_the_beginning_of_a_long_command_is_parsed(command: list[bytes]) -> None:
    shown = without_secrets(command)
    assert shown[:100] == command[:100]
    assert shown[300:] == [b"(redacted)"] * (len(command) - 300)
