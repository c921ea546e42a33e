"""Converts the repository's Markdown files to the pages of the site.

The files in docs/ form the root of the site. Every other file that a page links to appears below `repository/`: a Markdown file
as a page, an image as a copy, a source file as a listing, and a directory as a list of its files. Pages for maintainers are
built so that links to them resolve, but are left out of the navigation and the search.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable
from pathlib import Path
from typing import Final

INDEX: Final = "index.md"
MERMAID: Final = "assets/mermaid.js"
_IMAGES: Final = {".png", ".svg"}
_FENCE: Final = r"^ *(?P<fence>`{3,})(?s:.*?)^ *(?P=fence)"
_SPAN: Final = r"(?P<ticks>`+)(?:[^\n]|\n(?!\n))+?(?P=ticks)"
_TARGET: Final = r"""(?:(?<=\]\()|(?<=<img src="))(?P<target>[^)"\s#:]+)(?=[#)"])"""
_LABEL: Final = r"(?<=\])\[(?P<label>[^]\n]+)\]"
_LINK: Final = re.compile("|".join((_FENCE, _SPAN, _TARGET, _LABEL)), re.MULTILINE)
"""Matches code as well, so that a link inside code is skipped."""
UNSEARCHED: Final = "---\nsearch:\n  exclude: true\n---\n\n"
"""The front matter that excludes a page from the search index and from the navigation."""
FOR_MAINTAINERS: Final = (
    "CONTRIBUTING.md",
    "chaos/",
    "cluster/",
    "docs/architecture.md",
    "docs/decisions/",
    "docs/internals/",
    "tests/",
)
"""The path prefixes of the pages for maintainers, whose index is docs/internals/README.md."""


class BrokenLink(Exception):
    """Pages link to files that are not in the repository. The message has one line for each link."""


def collect(root: Path) -> dict[str, str | bytes]:
    """Return the content of every page and image by its path in the site. Raises BrokenLink."""
    site: dict[str, str | bytes] = {}
    queue = sorted(page for page in (root / "docs").rglob("*.md") if "node_modules" not in page.parts)
    queue.append(root / "README.md")
    broken: list[str] = []
    for source in queue:  # the queue grows as links are found
        place = _place(root, source)
        if place in site:
            continue
        if source.suffix in _IMAGES:
            site[place] = source.read_bytes()
        elif source.suffix == ".md":
            site[place] = _page(root, source, queue.append, broken.append)
        else:
            site[place] = _listing(root, source)
    if broken:
        raise BrokenLink("\n".join(broken))
    return site


def _place(root: Path, source: Path) -> str:
    name = source.relative_to(root).as_posix()
    place = name.removeprefix("docs/") if name.startswith("docs/") else f"repository/{name}"
    return place if source.suffix in {".md", *_IMAGES} else f"{place}.md"


def _page(root: Path, source: Path, found: Callable[[Path], None], broken: Callable[[str], None]) -> str:
    folder = posixpath.dirname(_place(root, source))

    def relinked(match: re.Match[str]) -> str:
        if match["ticks"] and match.string[match.string.rfind("\n", 0, match.start()) + 1] == "|":
            return match[0].replace(r"\|", "|")  # in a table, only GitHub needs and removes this escape inside code
        if match["label"] and f"\n{match[0]}:" not in match.string:
            return f"\\{match[0]}"  # text such as [a-z][0-9], which mkdocstrings would read as a reference to a Python name
        if not match["target"]:
            return match[0]
        target = (source.parent / match["target"]).resolve()
        if not target.exists() or not target.is_relative_to(root):
            broken(f"{source.relative_to(root)} links to {match['target']}, which is not in the repository")
            return match[0]
        if (target / "README.md").exists():
            target /= "README.md"
        found(target)
        return posixpath.relpath(_place(root, target), folder)

    text = _LINK.sub(relinked, source.read_text(encoding="utf-8"))
    if "```mermaid" in text:  # the theme would otherwise load this script from a CDN
        text += f'\n<script src="{posixpath.relpath(MERMAID, folder)}"></script>\n'
    return UNSEARCHED + text if source.relative_to(root).as_posix().startswith(FOR_MAINTAINERS) else text


def _listing(root: Path, source: Path) -> str:
    if source.is_dir():
        names = sorted(each.name for each in source.iterdir() if each.name not in ("__pycache__", "node_modules"))
        body = "".join(f"- `{name}`\n" for name in names)
    else:
        body = f"``````{source.suffix.lstrip('.')}\n{source.read_text(encoding='utf-8').rstrip()}\n``````\n"
    return f"{UNSEARCHED}# `{source.relative_to(root).as_posix()}`\n\n{body}"


def sections(site: dict[str, str | bytes]) -> dict[str, list[str]]:
    """Group the pages as the tables and lists of docs/index.md do. Pages for users that it omits come last."""
    pages = [place for place, text in site.items() if isinstance(text, str) and not text.startswith(UNSEARCHED)]
    unlisted = dict.fromkeys(page for page in pages if page != INDEX)
    grouped: dict[str, list[str]] = {}
    for heading, body in re.findall(r"^## (.+)\n((?:(?!## ).*\n)*)", str(site[INDEX]), flags=re.MULTILINE):
        rows = "\n".join(re.findall(r"^(?:\|[^|]+|- .+)", body, flags=re.MULTILINE))
        for page in re.findall(r"\]\(([^)#]+)", rows):
            if page in unlisted:
                del unlisted[page]
                grouped.setdefault(heading, []).append(page)
    return grouped | ({"More": list(unlisted)} if unlisted else {})


def title(text: str) -> str:
    """Return the first heading of a page as plain text."""
    return text.partition("# ")[2].partition("\n")[0].replace("`", "")


def summary(text: str) -> str:
    """Return the first sentence of a page without its links, or an empty string if the page does not begin with prose."""
    paragraph = " ".join(text.partition("\n\n")[2].partition("\n\n")[0].split())
    sentence = re.match(r"[\w`].*?\.(?= |$)", re.sub(r"\[([^]]+)\]\([^)]+\)", r"\1", paragraph))
    return sentence[0] if sentence else ""
