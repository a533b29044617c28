"""The files that a result depends on, and their fingerprints."""

import hashlib
import re
import subprocess
import sys
from collections.abc import Iterable
from enum import Enum, auto
from pathlib import Path

from tools.release_check.references import References

_TEST_FILE = re.compile(r"tests/(.*/)?test_\w+\.py")
_PROGRAM = re.compile(r"tests/(.*/)?(test_\w+|__main__)\.py|bench/.*\.py")
_NOT_CODE = re.compile(r"docs/.*|.*\.md|\.ci/.*|\.github/.*|(tests|tools)/release_check/.*")
_TEST_OF_REPOSITORY = re.compile(r"tests/(mutants/|release_check/)?test_\w+\.py")
_READS_DOCS = re.compile(
    rb"\.md\b|\bdocs\b|import.*(manual|page)|(manual|pages?|repository) import"
)


class Inputs(Enum):
    """A set of files. Tests are the modules of tests/ and bench/ whose users are known."""

    CODE = auto()
    CODE_AND_DOCS = auto()
    CODE_AND_TESTS = auto()
    ALL = auto()

    def has(self, file: str, is_test: bool) -> bool:
        """Return whether a file belongs to the set."""
        if is_test:
            return self in (Inputs.CODE_AND_TESTS, Inputs.ALL)
        return self in (Inputs.CODE_AND_DOCS, Inputs.ALL) or not _NOT_CODE.fullmatch(file)


def fingerprint(*parts: object) -> str:
    """Return a hash of some values and of the version of Python."""
    return hashlib.sha256(repr((sys.version, parts)).encode()).hexdigest()[:24]


class Tree:
    """The present contents of the files that git does not ignore, whether committed or not."""

    def __init__(self, root: Path) -> None:
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        names = sorted(subprocess.check_output(command, cwd=root, text=True).split("\0"))
        files = {name: (root / name).read_bytes() for name in names if (root / name).is_file()}
        hashes = {name: hashlib.sha256(data).hexdigest() for name, data in files.items()}
        self._hashes, self._references = hashes, References(files)
        tests = self._references.reached_from(filter(_PROGRAM.fullmatch, files))
        self.fingerprints = {
            inputs: fingerprint(
                [each for each in hashes.items() if inputs.has(each[0], each[0] in tests)]
            )
            for inputs in Inputs
        }
        self.test_files = {
            name: self._with_modules(_inputs_of_test(name, data), [name])
            for name, data in files.items()
            if _TEST_FILE.fullmatch(name)
        }

    def of_program(self, inputs: Inputs, modules: Iterable[str]) -> str:
        """Return the fingerprint of some inputs, and of all that some modules or packages use."""
        return self._with_modules(inputs, set().union(*map(self._references.named, modules)))

    def _with_modules(self, inputs: Inputs, files: Iterable[str]) -> str:
        used = sorted(self._references.reached_from(files))
        return fingerprint(self.fingerprints[inputs], [(each, self._hashes[each]) for each in used])


def _inputs_of_test(file: str, source: bytes) -> Inputs:
    if _TEST_OF_REPOSITORY.fullmatch(file):
        return Inputs.ALL
    return Inputs.CODE_AND_DOCS if _READS_DOCS.search(source) else Inputs.CODE
