import subprocess
import sys
from pathlib import Path

import pytest

from rafter_kv.terminal.inputs import FileName, at_home, is_of_others, misspelt, password_in


def test_a_tilde_is_the_home_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", "/elsewhere")
    assert at_home("~/ca.crt") == "/elsewhere/ca.crt"
    assert at_home("a~/ca.crt") == "a~/ca.crt"
    assert at_home("~no such user/x") == "~no such user/x"
    assert FileName(path_type=Path).convert("~/ca.crt", None, None) == Path("/elsewhere/ca.crt")


def test_a_file_whose_name_begins_with_a_tilde_keeps_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("~/data").mkdir(parents=True)
    assert at_home("~/data") == "~/data"


PROGRAM = """
from pathlib import Path
from rafter_kv.terminal.inputs import hide_argument
hide_argument(b"s3cret")
hide_argument(b"")
print(Path("/proc/self/cmdline").read_text().split(chr(0))[3:-1])
"""


@pytest.mark.slow
def test_a_secret_is_taken_off_the_command_line_and_the_rest_stays() -> None:
    command = [sys.executable, "-c", PROGRAM, "--password", "s3cret", "--url=x:s3cret@y"]
    done = subprocess.run(
        command, capture_output=True, text=True, check=True, cwd=Path(__file__).parents[3]
    )
    assert done.stdout == "['--password', '******', '--url=x:******@y']\n"


@pytest.mark.parametrize("data", [b"%s", b"%s\n", b"%s\r\n", b"%s\n\n", b"\xef\xbb\xbf%s\r\n"])
def test_the_password_is_the_one_line_however_it_was_saved(data: bytes) -> None:
    assert password_in(data % b" p\xc3\xa9 ") == b" p\xc3\xa9 "


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_a_password_in_a_wide_encoding_is_refused_and_not_shown(encoding: str) -> None:
    with pytest.raises(ValueError, match="saved as UTF-8") as caught:
        password_in("hidden".encode(encoding))
    assert "hidden" not in str(caught.value)


@pytest.mark.parametrize("data", [b"", b"\r\n", b"a\nb", b"x" * 513])
def test_what_is_not_one_line_is_refused(data: bytes) -> None:
    with pytest.raises(ValueError, match="one line of 1 to 512 bytes"):
        password_in(data)


KNOWN = ["P_CONFIG", "P_NODE__ID", "P_NODE__DATA_DIR", "P_CLIENT__LISTEN"]


def test_the_nearest_variable_is_found_however_the_words_are_joined() -> None:
    wrong = {
        "P_NODE_ID": "P_NODE__ID",
        "P_NODEID": "P_NODE__ID",
        "P_DATA_DIR": "P_NODE__DATA_DIR",
        "P_CLIENT_LISTN": "P_CLIENT__LISTEN",
        "P_CONFG": "P_CONFIG",
        "P_VERSION": None,
    }
    environment = dict.fromkeys([*wrong, *KNOWN, "PATH"], "x")
    assert dict(misspelt(environment, "P_", KNOWN)) == wrong


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("SERVICE_HOST", "10.0.0.1"),
        ("SERVICE_PORT", "7379"),
        ("SERVICE_PORT_CLIENTS", "7379"),
        ("PORT", "tcp://10.0.0.1:7379"),
        ("PORT_7379_TCP", "tcp://10.0.0.1:7379"),
        ("PORT_7379_TCP_ADDR", "10.0.0.1"),
        ("PEERS_SERVICE_HOST", "10.0.0.1"),
        ("A__B_PORT", "tcp://10.0.0.1:7379"),
        ("NAME", "/web/db"),
        ("ENV_P_NODE__ID", "1"),
    ],
)
def test_variables_set_by_kubernetes_and_docker_are_ignored(name: str, value: str) -> None:
    assert is_of_others(name, value)
    assert list(misspelt({f"P_{name}": value}, "P_", KNOWN)) == []


def test_a_port_set_by_the_user_is_not_taken_for_a_container_variable() -> None:
    assert not is_of_others("PORT", "7379")
    assert not is_of_others("CLUSTER__NAME", "/x")
