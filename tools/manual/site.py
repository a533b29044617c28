"""`python -m tools.manual.site` builds the manual with MkDocs, in build/site.

The pages are written for a repository, so they are copied to a temporary folder first, together
with the files outside docs/ that they link to. The index of the manual gives the navigation.
A link to a missing file or heading fails the build.
"""

from __future__ import annotations

import logging
import posixpath
import re
import shutil
import sys
import tempfile
from pathlib import Path

from mkdocs.commands.build import build
from mkdocs.config import load_config
from mkdocs.exceptions import Abort
from pygments.formatters import HtmlFormatter

from tools.manual.markup import ROOT

INDEX = "docs/README.md"
IMAGES = (".png", ".svg")
_CODE_OR_LINK = re.compile(r"^```.*?^```$|`[^`\n]*`|\]\(([^)\s]+)\)", re.DOTALL | re.MULTILINE)
_TABLE_ROW = re.compile(r"^\|.*", re.MULTILINE)


def build_site(root: Path, target: Path) -> None:
    """Build the manual of a repository into `target`. Raises Abort after any warning."""
    with tempfile.TemporaryDirectory() as folder:
        pages = Path(folder)
        _copy_pages(root, pages)
        style = Path(__file__).with_name("site.css").read_text("utf-8")
        style += HtmlFormatter().get_style_defs(".codehilite")
        (pages / "site.css").write_text(style, "utf-8")
        config = load_config(
            str(Path(__file__).with_name("mkdocs.yml")),
            docs_dir=folder,
            site_dir=str(target),
            nav=navigation((root / INDEX).read_text("utf-8")),
        )
        config.mdx_configs["toc"]["slugify"] = _anchor
        build(config)
    _split_queries(target / "search" / "worker.js")


def _split_queries(worker: Path) -> None:
    """Make the search split a query into words, as it has split the pages.

    MkDocs passes it to lunr's query parser, which keeps `client.listen` as one word that no page
    has, and takes the dashes of `--keep` and the colon of `loading:1` for operators.
    """
    before, after = worker.read_text("utf-8").split("index.search(query)")
    search = "index.query(function (words) { words.term(lunr.tokenizer(query)); })"
    worker.write_text(before + search + after, "utf-8")


def navigation(index: str) -> list[dict[str, list[dict[str, str]]]]:
    """Return a section for each heading of the index, with the pages that it links to."""
    sections = []
    for section in index.split("\n## ")[1:]:
        heading, _, text = section.partition("\n")
        links = re.findall(r"\[([^]]+)\]\(([^)#]+)\)", text)
        sections.append({heading: [{title: _place(_file(INDEX, link))} for title, link in links]})
    return sections


def _copy_pages(root: Path, pages: Path) -> None:
    """Copy the index and every file that can be reached from it."""
    pending, seen = [INDEX], {INDEX}
    while pending:
        name = pending.pop()
        source, copy = root / name, pages / _place(name)
        if not source.is_file():
            continue  # MkDocs reports the link
        copy.parent.mkdir(parents=True, exist_ok=True)
        if name.endswith(IMAGES):
            shutil.copyfile(source, copy)
        elif name.endswith(".md"):
            text, linked = _converted(name, source.read_text("utf-8"))
            copy.write_text(text, "utf-8")
            pending += linked - seen
            seen |= linked
        else:
            language = source.suffix[1:] or "text"
            text = f"# {name}\n\n````{language}\n{source.read_text('utf-8')}\n````\n"
            copy.write_text(text, "utf-8")


def _converted(name: str, text: str) -> tuple[str, set[str]]:
    """Return a page as MkDocs needs it, and the files that it links to."""
    linked = set()

    def relink(found: re.Match[str]) -> str:
        link, mark, anchor = (found[1] or "").partition("#")
        if not link or ":" in link:
            return found[0]
        linked.add(file := _file(name, link))
        path = posixpath.relpath(_place(file), posixpath.dirname(_place(name)) or ".")
        return f"]({path}{mark}{anchor})"

    def unescape(row: re.Match[str]) -> str:
        """Unlike GitHub, MkDocs would show the backslash before a bar in code."""
        return re.sub(r"`[^`]*`", lambda code: code[0].replace(r"\|", "|"), row[0])

    return _TABLE_ROW.sub(unescape, _CODE_OR_LINK.sub(relink, text)), linked


def _file(page: str, link: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), link))


def _place(name: str) -> str:
    """Return the path in the site of a file of the repository. Source files become pages."""
    place = name.removeprefix("docs/") if name.startswith("docs/") else f"repository/{name}"
    return place if name.endswith((".md", *IMAGES)) else f"{place}.md"


def _anchor(heading: str, separator: str) -> str:
    """Return the anchor that GitHub gives a heading, so that links work in both places."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", separator)


if __name__ == "__main__":
    logging.basicConfig(format="%(message)s")
    try:
        build_site(ROOT, ROOT / "build" / "site")
    except Abort as error:
        sys.exit(error.message)
    sys.stdout.write("To read and search it: python3 -m http.server -b 127.0.0.1 -d build/site\n")
