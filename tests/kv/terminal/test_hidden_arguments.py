import subprocess
import sys
from pathlib import Path

PROGRAM = """
from pathlib import Path
from rafter_kv.terminal.hidden_arguments import hide_argument
hide_argument(b"s3cret")
hide_argument(b"")
print(Path("/proc/self/cmdline").read_text().split(chr(0))[3:-1])
"""


def test_a_secret_is_taken_off_the_command_line_and_the_rest_stays() -> None:
    command = [sys.executable, "-c", PROGRAM, "--password", "s3cret", "--url=x:s3cret@y"]
    done = subprocess.run(
        command, capture_output=True, text=True, check=True, cwd=Path(__file__).parents[3]
    )
    assert done.stdout == "['--password', '******', '--url=x:******@y']\n"
