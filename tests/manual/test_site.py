"""The site of the manual builds, and only if its links are intact."""

import json
import re
import shutil
import subprocess

import pytest
from mkdocs.exceptions import Abort

from tools.manual.markup import ROOT
from tools.manual.site import INDEX, build_site, navigation

SEARCH = """
const fs = require("fs"), vm = require("vm"), read = (name) => fs.readFileSync(name, "utf8");
const worker = vm.createContext({console: {log() {}}, postMessage() {}});
worker.importScripts = (name) => vm.runInContext(read(name), worker);
worker.importScripts("worker.js");
worker.onJSONLoaded.call({responseText: read("search_index.json")});
const pages = (query) => worker.search(query).map((found) => found.location.split("#")[0]);
console.log(JSON.stringify(process.argv.slice(1).map((query) => [...new Set(pages(query))])));
"""
"""Runs the site's search as a browser's worker does, and prints the pages for each argument."""


def build(root, page):
    (root / "docs").mkdir()
    (root / INDEX).write_text("# Manual\n\n## Using\n\n[Page](page.md)\n")
    (root / "docs" / "page.md").write_text(f"# A node's `wal` - files\n\n{page}\n")
    (root / "example.py").write_text("print('hello')\n")
    build_site(root, root / "site")
    return (root / "site/page.html").read_text()


@pytest.mark.slow
def test_the_manual_builds_with_every_page_in_its_search_index(tmp_path):
    build_site(ROOT, tmp_path)
    index = json.loads((tmp_path / "search/search_index.json").read_text("utf-8"))
    found = {each["location"] for each in index["docs"]}
    pages = {path.relative_to(ROOT / "docs") for path in (ROOT / "docs").rglob("*.md")}
    assert {str(page.with_suffix(".html")) for page in pages} - found == {"README.html"}
    start = (tmp_path / "index.html").read_text("utf-8")
    assert re.findall(r'<(?:script|link)[^>]*"(?:https?:)?//', start) == []


def test_the_site_is_ordered_by_what_readers_do():
    sections = navigation((ROOT / INDEX).read_text("utf-8"))
    assert [*map(list, sections)] == [["Using"], ["Operating"], ["Embedding"], ["Internals"]]


@pytest.mark.slow
@pytest.mark.parametrize("link", ["gone.md", "../gone.py", "#gone", "README.md#gone", "gone.png"])
def test_a_broken_link_fails_the_build(tmp_path, link):
    with pytest.raises(Abort):
        build(tmp_path, f"[text]({link})")


@pytest.mark.slow
def test_a_page_that_is_written_for_github_keeps_its_links_and_tables(tmp_path):
    links = "[a](#a-nodes-wal---files) [b](../example.py) `f[0](x)`"
    page = build(tmp_path, f"{links}\n\n| A |\n|---|\n| `x \\| y` |")
    assert 'href="repository/example.py.html"' in page
    assert "<code>f[0](x)</code>" in page
    assert "<td><code>x | y</code></td>" in page
    assert "hello" in (tmp_path / "site/repository/example.py.html").read_text()


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("node") is None, reason="node is not installed")
def test_the_search_finds_names_as_the_pages_write_them(tmp_path):
    names = ["client.listen", "--full-every", "loading:1"]
    build(tmp_path, " ".join(f"`{name}`" for name in names))
    command = ["node", "--eval", SEARCH, "--", *names, "listen", "peer.absent"]
    printed = subprocess.check_output(command, cwd=tmp_path / "site/search")
    assert json.loads(printed) == [["page.html"]] * 4 + [[]]
