"""The document classes that the guide defines."""

from __future__ import annotations

import re
from pathlib import Path

from cluster.tools.projects.scaffold import Template, project_files

GUIDE = Path(__file__).parents[2] / "docs" / "authoring"
BLOCK = re.compile(r"^```python\n(.*?)^```", flags=re.MULTILINE | re.DOTALL)
NEW = re.compile(r"^moot new (\w+) --template (\w+)$", flags=re.MULTILINE)
FILE = re.compile(r"# ([\w/]+)\.py\n")
HOOK = """
from dataclasses import replace

from cluster import Before, Command, Document, Record, anyone, field, on


class Job(Record):
    name: str
    euros: float


class Jobs(Document, version=2):
    gate = anyone
    jobs: list[Job] = field.public()

    @on.upgrade(since=1, record=Job)
    def in_euros(self, ctx: Command, before: Before) -> Job:
        return replace(before, euros=before.cents / 100)
"""
"""What versions.md recommends for hooks of records."""


def files_of(page: Path, folder: Path) -> list[Path]:
    """The files of a page: blocks that begin with a file name, and the document types that its `moot new` creates."""
    written = []
    for block in BLOCK.findall(page.read_text()):
        if (name := FILE.match(block)) is not None:
            written.append(folder / f"{name[1]}.py")
            written[-1].parent.mkdir(exist_ok=True)
            written[-1].write_text(block)
    for project, template in NEW.findall(page.read_text()):
        if template == Template.PARTY:  # it has no Python
            continue
        path, content = next(iter(project_files(project, Template(template)).items()))
        written.append(folder / path)
        written[-1].parent.mkdir(exist_ok=True)
        written[-1].write_bytes(content)
    return written


def document_types(folder: Path) -> list[Path]:
    """All document types of the guide. tests/tools/stubs checks their types."""
    files = [file for page in sorted(GUIDE.glob("*.md")) for file in files_of(page, folder)]
    assert files
    (folder / "hook_with_replace.py").write_text(HOOK)
    return [*files, folder / "hook_with_replace.py"]
