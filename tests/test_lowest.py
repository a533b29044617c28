import re
import tomllib

import pytest

from tests.lowest import PROJECT, SAMPLE, lowest


def test_every_dependency_and_every_tool_of_tests_is_tried_at_its_lower_bound() -> None:
    project = tomllib.loads(PROJECT.read_text(encoding="utf-8"))["project"]
    extras = project["optional-dependencies"]
    pinned = dict(requirement.split("==") for requirement in lowest(project))
    needed = project["dependencies"] + extras["server"] + extras["s3"] + extras["test"][1:]
    assert pinned.keys() == {each.partition(">=")[0] for each in needed}
    for name, version in pinned.items():
        bound = f"{name}>={version}"
        assert bound in [re.split("[,;]", each)[0] for each in needed]


def test_an_extra_can_raise_a_bound_of_the_library() -> None:
    extras = {"server": ["click>=8.3"], "s3": [], "test": []}
    project = {"dependencies": ["click>=8.0"], "optional-dependencies": extras}
    assert lowest(project) == ["click==8.3"]


def test_the_sample_has_a_test_for_every_dependency() -> None:
    project = tomllib.loads(PROJECT.read_text(encoding="utf-8"))["project"]
    names = {each.partition("==")[0] for each in lowest(project) if not each.startswith("pytest")}
    assert {name for packages in SAMPLE.values() for name in packages.split()} == names
    assert [path for path in SAMPLE if not (PROJECT.parent / path).is_file()] == []


@pytest.mark.parametrize("requirement", ["click", "click>8", "click<9", "click~=8.2"])
def test_a_dependency_without_a_plain_lower_bound_is_refused(requirement: str) -> None:
    project = {
        "dependencies": [requirement],
        "optional-dependencies": {"server": [], "s3": [], "test": []},
    }
    with pytest.raises(ValueError, match="NAME>=VERSION"):
        lowest(project)
