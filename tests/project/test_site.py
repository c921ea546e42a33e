"""Tests for the conversion of the repository's Markdown files to site pages. `make docs` checks the real pages."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest

from docs.site import build, pages

INDEX = """\
# Manual

## Guides

| Page | Contents |
|---|---|
| [Deploy](../deploy/README.md#disks) | See also [one](decisions/1.md) |
| [Decisions](decisions/README.md) | Rationale |
"""
FILES = {
    "README.md": '# Moot\n\n<img src="docs/logo.svg"> [a](docs/index.md) [b](src/main.py) [c](src)\n[web](https://a.b)\n',
    "deploy/README.md": "# Deploy\n\nThis page covers [disks](#disks). More follows.\n",
    "docs/index.md": INDEX,
    "docs/decisions/README.md": "# Decisions\n",
    "docs/decisions/1.md": "# One\n\n```mermaid\nflowchart\n```\n",
    "docs/logo.svg": "<svg/>",
    "src/main.py": "print(1)\n",
}


def collected(root: Path, extra: str = "# Extra\n") -> dict[str, str | bytes]:
    build.write(root, {**FILES, "docs/extra.md": extra})
    return pages.collect(root.resolve())


def test_linked_files_outside_docs_become_part_of_the_site(tmp_path: Path) -> None:
    site = collected(tmp_path)
    assert "[Deploy](repository/deploy/README.md#disks)" in site["index.md"]
    assert site["repository/README.md"] == (
        '# Moot\n\n<img src="../logo.svg"> [a](../index.md) [b](src/main.py.md) [c](src.md)\n[web](https://a.b)\n'
    )
    assert site["logo.svg"] == b"<svg/>"
    assert "print(1)" in site["repository/src/main.py.md"]
    assert "- `main.py`" in site["repository/src.md"]


@pytest.mark.parametrize("target", ["missing.md", "../src/missing.py", "../.."])
def test_link_to_a_file_that_is_not_in_the_repository_is_an_error(tmp_path: Path, target: str) -> None:
    with pytest.raises(pages.BrokenLink, match=r"docs/extra\.md"):
        collected(tmp_path, f"[`text`]({target})")


def test_code_is_not_searched_for_links(tmp_path: Path) -> None:
    text = "`table[0](row)`\n\n```python\nrows[0][1](missing)\n```\n"
    assert collected(tmp_path, text)["extra.md"] == text


def test_text_reads_as_it_does_on_github(tmp_path: Path) -> None:
    text = "| `a \\| b` | [a-z][0-9] [source][1] |\n\n[1]: https://a.example\n"
    assert collected(tmp_path, text)["extra.md"] == "| `a | b` | [a-z]\\[0-9] [source][1] |\n\n[1]: https://a.example\n"


def test_only_pages_with_diagrams_load_the_local_script(tmp_path: Path) -> None:
    loading = {place: text for place, text in collected(tmp_path).items() if "<script" in str(text)}
    assert list(loading) == ["decisions/1.md"]
    assert '<script src="../assets/mermaid.js">' in loading["decisions/1.md"]


def test_navigation_and_llms_txt_follow_the_index_and_omit_no_page_for_users(tmp_path: Path) -> None:
    site = collected(tmp_path)
    sections = pages.sections(site)
    assert tomllib.loads(build.navigation(sections))["nav"] == [
        {"Home": "index.md"},
        {"Guides": ["repository/deploy/README.md"]},
        {"More": ["extra.md", "repository/README.md"]},
    ]
    assert "## Guides\n\n- [Deploy](repository/deploy/README.md): This page covers disks.\n" in build.llms_txt(site, sections)


@pytest.mark.parametrize(
    ("path", "place"),
    [
        ("docs/architecture.md", "architecture.md"),
        ("docs/internals/raft.md", "internals/raft.md"),
        ("docs/decisions/2.md", "decisions/2.md"),
        ("CONTRIBUTING.md", "repository/CONTRIBUTING.md"),
        ("chaos/bench/README.md", "repository/chaos/bench/README.md"),
        ("tests/README.md", "repository/tests/README.md"),
    ],
)
def test_a_page_for_maintainers_is_linked_but_neither_listed_nor_searched(tmp_path: Path, path: str, place: str) -> None:
    build.write(tmp_path, {path: "# Details\n"})
    site = collected(tmp_path, f"[details](../{path})")
    assert site["extra.md"] == f"[details]({place})"
    assert site[place] == f"{pages.UNSEARCHED}# Details\n"
    assert place not in build.navigation(pages.sections(site))


def test_the_index_for_maintainers_lists_every_page_on_internals() -> None:
    """Neither the navigation nor the search leads to these pages."""
    folder = build.ROOT / "docs" / "internals"
    index = (folder / "README.md").read_text()
    assert [page.name for page in folder.glob("*.md") if f"]({page.name})" not in index] == ["README.md"]
    assert "](internals/README.md)" in (folder.parent / pages.INDEX).read_text()
