"""The tables of the documents are those that the benchmarks write."""

from pathlib import Path

from bench.pages import PAGES, markdown, publish, tables_of


def test_the_table_of_the_readme_equals_that_of_the_performance_page() -> None:
    readme, page = map(tables_of, PAGES)
    assert readme == {"rates": page["rates"]}
    assert [*page] == [
        "rates",
        "cpu",
        "costs",
        "document-costs",
        "dataset",
        "member-memory",
        "large-group",
        "migration",
        "several-groups",
        "feeds",
    ]
    assert all("| --- |" in table for table in page.values())


def test_an_update_replaces_only_its_own_table(tmp_path: Path) -> None:
    page, rest = tmp_path / "page.md", "<!-- end -->\ntext\n<!-- two -->\nkept\n<!-- end -->\n"
    page.write_text(f"<!-- one -->\nold\n{rest}")
    publish({"one": markdown("ab", ["cd"])}, [page])
    assert page.read_text() == f"<!-- one -->\n\n| a | b |\n| --- | ---: |\n| c | d |\n\n{rest}"
