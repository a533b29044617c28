"""References to pages, anchors and metrics resolve, in the manual and in source files."""

import re
from pathlib import Path

import pytest

from rafterd.prometheus import PREFIX
from tests.support.repository import MARKDOWN_LINK, ROOMS, ROOT, text_files
from tools.manual import metrics_page

DOCS = ROOT / "docs"
FENCED = re.compile(r"^```.*?^```$", re.DOTALL | re.MULTILINE)
PAGE_PATH = re.compile(r"\b(?:docs|share/doc/rafter)/([\w/-]+\.md(?:#[\w-]+)?)")
PAGE_NAME = re.compile(r"[\w-]+\.md\b")


def anchors(page: Path) -> set[str]:
    """Return the anchors that GitHub derives from the headings of a page."""
    headings = re.findall(r"^#+ (.+)$", FENCED.sub("", page.read_text("utf-8")), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def resolves(target: str, origin: Path) -> bool:
    """Whether the file and the anchor of a link on the page `origin` exist."""
    name, _, anchor = target.partition("#")
    path = origin.parent / name if name else origin
    return path.exists() and (not anchor or anchor in anchors(path))


def links(page: Path) -> list[str]:
    return [each for each in MARKDOWN_LINK.findall(page.read_text("utf-8")) if "://" not in each]


@pytest.mark.slow
def test_links_lead_to_existing_headings() -> None:
    broken = [
        f"{page.relative_to(ROOT)}: {target}"
        for page in text_files()
        if page.suffix == ".md"
        for target in links(page)
        if not resolves(target, page)
    ]
    assert not broken, "\n".join(broken)


@pytest.mark.slow
def test_pages_named_in_source_and_deployment_files_exist() -> None:
    files = {*text_files(), *ROOT.glob("deploy/**/*.yaml"), *ROOT.glob("deploy/*.timer")}
    names = {path.name for path in files}
    broken = []
    for path in sorted(files):
        text, relative = path.read_text("utf-8"), path.relative_to(ROOT)
        gone = [each for each in PAGE_PATH.findall(text) if not resolves(each, DOCS / "README.md")]
        if relative.parts[0] in ROOMS:
            gone += [name for name in PAGE_NAME.findall(text) if name not in names]
        broken += [f"{relative}: {each}" for each in gone]
    assert not broken, "\n".join(broken)


def test_the_index_lists_every_page() -> None:
    index = DOCS / "README.md"
    assert set(DOCS.rglob("*.md")) - {DOCS / target for target in links(index)} == {index}


def test_metrics_named_in_guides_exist() -> None:
    name = re.compile(r"\b(rafter_\w+?)(?:_sum|_count)?\b")
    pages = [*DOCS.glob("guides/*.md")]
    pages += [DOCS / "reference" / each for each in ("logs.md", "memory.md", "wait-reasons.md")]
    named = {each for page in pages for each in name.findall(page.read_text())}
    info_fields = {"rafter_compiled"}
    assert named - {*name.findall("".join(metrics_page.page())), *ROOMS, PREFIX} == info_fields


def test_only_headings_are_anchors(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text("# A node's `wal` files\n\n```sh\n# comment\n```\n")
    good = ["page.md", "#a-nodes-wal-files", "page.md#a-nodes-wal-files"]
    bad = ["gone.md", "gone.md#a", "#comment", "page.md#a-nodes"]
    assert [target for target in good + bad if resolves(target, page)] == good
