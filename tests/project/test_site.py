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


def test_navigation_and_llms_txt_follow_the_index_and_omit_no_page(tmp_path: Path) -> None:
    site = collected(tmp_path)
    sections = pages.sections(site)
    assert tomllib.loads(build.navigation(site, sections))["nav"] == [
        {"Home": "index.md"},
        {"Guides": ["repository/deploy/README.md", {"Decisions": ["decisions/README.md", "decisions/1.md"]}]},
        {"More": ["extra.md", "repository/README.md"]},
    ]
    assert "## Guides\n\n- [Deploy](repository/deploy/README.md): This page covers disks.\n" in build.llms_txt(site, sections)
