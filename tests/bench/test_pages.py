"""The tables of the documents are those that the benchmarks write."""

from pathlib import Path

from bench.figures import Figure
from bench.pages import PAGES, grid, markdown, publish, tables_of


def test_the_table_of_the_readme_equals_that_of_the_performance_page() -> None:
    readme, page = map(tables_of, PAGES)
    assert readme == {"rates": page["rates"]}
    assert [*page] == ["rates", "cpu", "costs", "dataset", "overload"]
    assert all("| --- |" in table for table in page.values())


def test_an_update_replaces_only_its_own_table(tmp_path: Path) -> None:
    page, rest = tmp_path / "page.md", "<!-- end -->\ntext\n<!-- two -->\nkept\n<!-- end -->\n"
    page.write_text(f"<!-- one -->\nold\n{rest}")
    publish({"one": markdown("ab", ["cd"])}, [page])
    assert page.read_text() == f"<!-- one -->\n\n| a | b |\n| --- | ---: |\n| c | d |\n\n{rest}"


def test_a_grid_places_each_figure_by_its_name() -> None:
    names = "a: x", "b: y", "a: y", "b: x"
    figures = [Figure(name, value, "ms", "") for value, name in enumerate(names)]
    rows = [("a", "0.0", "2.0"), ("b", "3.0", "1.0")]
    assert grid("", figures, "Note.") == markdown(("", "x", "y"), rows, "Note.")
