"""The programs that the last release shipped: its examples, project templates and manual code.

    python -m tests.compatibility.programs     once, after `python -m tests.upgrade.release`

This writes `released_programs/VERSION.tar.xz`, and deletes the file of the release before. The file is committed, because a
checkout may be shallow. It contains:

    examples/documents/       the package `cluster.examples`
    examples/tests/examples/  its test modules, without their helpers
    templates/NAME/           the output of the release's `moot new`, for each template and language
    manual/python/            the manual's documents and their tests
    manual/typescript/        the same in TypeScript
    manual/clients/           the manual's client programs
"""

from __future__ import annotations

import io
import os
import re
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from tests.manual.pages import Block, blocks
from tests.upgrade.release import ROOT, Release, files, packed

ARCHIVES: Final = Path(__file__).with_name("released_programs")
PROJECT: Final = "my_thing"
"""The name of every project in `templates/`."""
LIST_TEMPLATES: Final = """
from cluster.cli.project import new
for template in new.Template:
    for language in new.Language:
        print(template, language)
"""
NOT_AVAILABLE: Final = 2
"""The exit code of `moot new` for a template that does not exist in a language."""

Files = dict[str, bytes]


def archive() -> Path:
    """The file with the programs of the last release."""
    return ARCHIVES / f"{packed()[-1].version}.tar.xz"


def under(folder: str, contents: Mapping[str, bytes]) -> Files:
    """The files in a folder, by their paths relative to it."""
    return {name.removeprefix(f"{folder}/"): content for name, content in contents.items() if name.startswith(f"{folder}/")}


def write(folder: Path, contents: Mapping[str, bytes]) -> None:
    """Write files into a folder, and create the directories that they need."""
    for name, content in contents.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)


def _moved(folder: str, contents: Mapping[str, bytes]) -> Files:
    return {f"{folder}/{name}": content for name, content in contents.items()}


class _Checkout:
    """The source tree of a release, in a temporary folder."""

    def __init__(self, release: Release, folder: Path) -> None:
        self.folder = folder
        self.files = files(subprocess.run(["git", "archive", release.commit], cwd=ROOT, capture_output=True, check=True).stdout)
        write(folder, self.files)
        # Without this, new projects would depend on the path from which the current code is installed.
        write(folder, {f"moot-{release.version}.dist-info/METADATA": f"Name: moot\nVersion: {release.version}\n".encode()})

    def python(self, *arguments: str, cwd: Path) -> subprocess.CompletedProcess[str]:
        environment = {**os.environ, "PYTHONPATH": str(self.folder)}
        return subprocess.run([sys.executable, *arguments], cwd=cwd, env=environment, capture_output=True, text=True)

    def new(self, name: str, template: str, language: str = "python") -> Files:
        """The output of `moot new`. It is empty if the template is not available in the language."""
        options = ["--template", template, *(["--lang", language] if language != "python" else [])]
        with tempfile.TemporaryDirectory() as parent:
            done = self.python("-m", "cluster", "new", name, *options, cwd=Path(parent))
            assert done.returncode in (0, NOT_AVAILABLE), done.stderr
            project = Path(parent, name)
            return {str(path.relative_to(project)): path.read_bytes() for path in project.rglob("*") if path.is_file()}


def _examples(checkout: _Checkout) -> Files:
    tests = {name: content for name, content in under("tests/examples", checkout.files).items() if name.startswith("test_")}
    return _moved("documents", under("cluster/examples", checkout.files)) | _moved("tests/examples", tests)


def _templates(checkout: _Checkout) -> Files:
    listed = checkout.python("-c", LIST_TEMPLATES, cwd=checkout.folder)
    assert listed.returncode == 0, listed.stderr
    found: Files = {}
    for template, language in map(str.split, listed.stdout.splitlines()):
        project = checkout.new(PROJECT, template, language)
        # Without `--lang`, a template that is not available in Python is created in its own language.
        if language != "python" or "pyproject.toml" in project:
            found |= _moved(f"{template}-{language}", project)
    return found


def _place(page: Path, block: Block) -> str | None:
    """The path of a sample in `manual/`, or None if the sample is a fragment that cannot run by itself."""
    named = re.match(r'(?:# |// |""")([\w/.]+\.(?:py|ts))[\n:"]', block.text)
    if block.language == "ts":
        return f"typescript/{named[1]}" if named else None
    if block.language != "python":
        return None
    unnamed = f"{page.stem.replace('-', '_')}_{block.line}.py"
    is_test = re.search(r"^def test_", block.text, re.MULTILINE)
    is_client = re.search(r"^from (moot|cluster)\.(client|sync) import", block.text, re.MULTILINE)
    if named:
        return f"{'clients' if is_client or page.stem == 'backends' else 'python'}/{named[1]}"
    if "\nasyncio.run(" in block.text:
        return f"clients/{page.stem}.py"
    if is_test:
        return f"python/test_{unnamed}"
    is_document = re.search(r"^from (moot|cluster) import .*^class \w+\(Document", block.text, re.MULTILINE | re.DOTALL)
    return f"python/{unnamed}" if is_document else None


def _page(checkout: _Checkout, page: Path) -> Iterator[tuple[str, bytes]]:
    """The samples of a page, and the other files that its tests need."""
    for block in blocks(page):
        if place := _place(page, block):
            yield place, block.text.encode()
    for name, template in re.findall(r"^moot new (\w+) --template (\w+)$", page.read_text(), re.MULTILINE):
        for path, content in checkout.new(name, template).items():
            if path == f"{name}.py" or path.startswith(f"{name}/"):
                yield f"python/{path}", content
    if page.name == "wasm.md":  # the page shows the module's source, and the release's tests have it compiled
        yield "python/auction/document.json", next(block for block in blocks(page) if block.language == "json").text.encode()
        yield "python/auction/auction.wasm", checkout.files["tests/documents/wasm/auction.wasm"]


def _manual(checkout: _Checkout) -> Files:
    found: Files = {}
    for pattern in ("README.md", "docs/*.md", "docs/authoring/*.md"):
        for page in sorted(checkout.folder.glob(pattern)):
            if page.name != "refusals.md":  # its samples show what deployment rejects
                for name, content in _page(checkout, page):
                    if name == "typescript/workers.ts" and name in found:  # several pages have one
                        name = f"typescript/{page.stem}.workers.ts"
                    assert found.setdefault(name, content) == content, f"two samples are named {name}"
    return found


def collect(release: Release) -> Files:
    """Extract the programs of a release from its commit. Raises CalledProcessError if this checkout does not have it."""
    with tempfile.TemporaryDirectory() as folder:
        checkout = _Checkout(release, Path(folder))
        parts = {"examples": _examples, "templates": _templates, "manual": _manual}
        return {name: content for part, read in parts.items() for name, content in _moved(part, read(checkout)).items()}


def pack() -> None:
    """Replace the archive with that of the last release."""
    contents = collect(packed()[-1])
    for path in ARCHIVES.iterdir():
        path.unlink()
    with tarfile.open(archive(), "w:xz") as tar:
        for name, content in sorted(contents.items()):
            member = tarfile.TarInfo(name)
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))


if __name__ == "__main__":
    pack()
    print(f"{archive()}: commit it")
