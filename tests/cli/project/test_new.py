"""Tests that `moot new` creates a project that passes its tests, can be deployed, and is served by `moot dev`."""

from __future__ import annotations

import json
import re
import shutil
import signal
import subprocess
import sys
import tomllib
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from cluster.documents.deploy.bundle import from_path
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import InvalidBundle
from cluster.simulate.importing import load
from cluster.tools.projects.scaffold import GUESTS, Language, Template, guest_files, project_files
from tests.cli.project.npm import npm_in
from tests.cli.terminal import called, environment, finished, moot
from tests.project.code_blocks import ROOT, blocks
from tests.seeds import share
from tests.tools.devserver.browser import CHROMIUM, browsing
from tests.tools.devserver.serving import serving

pytestmark = pytest.mark.slow

WRITTEN = {".py", ".md", ".toml", ".json", ".html", *(guest.suffix for guest in GUESTS.values())}
"""Files in which the name of the project may stand."""


def made(folder: Path, name: str, template: Template, lang: Language = Language.PYTHON) -> Path:
    done = called("new", name, "--template", template, "--lang", lang, cwd=folder)
    assert done.code == 0, done.err
    return folder / name


@pytest.mark.parametrize(
    ("template", "lang"),
    [
        *share([(template, Language.PYTHON) for template in Template if Language.PYTHON in template.languages], 1),
        *share([(Template.COUNTER, lang) for lang, guest in GUESTS.items() if not guest.install], 1),
    ],
)
def test_a_new_directory_passes_its_own_tests_and_can_be_deployed(tmp_path: Path, template: Template, lang: Language) -> None:
    """tests/tools/stubs checks its types. Those that must be built first are tested in test_wasm.py."""
    if lang in GUESTS:
        pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")
    project = made(tmp_path, "my_thing", template, lang)
    assert " passed" in finished(project, "-m", "pytest", "-p", "cluster.pytest_plugin", "--chaos-seeds", "1")
    program = BundleLoader().load(from_path(project).encode())
    assert program.schema()["document"] == "MyThing"
    written = "".join(path.read_text() for path in project.rglob("*") if path.suffix in WRITTEN)
    assert "emplate" not in written.replace("TemplateLiteral", "")  # a kind of syntax node, in moot-client


@pytest.mark.extended
@pytest.mark.parametrize(
    ("right", "wrong", "check"),
    [
        ("if not self.may_edit(ctx.sender):", "if True:", "every_note_has_one_owner"),
        ("return who in self.members or", "return who.authority != '' or", "rule only_members_read"),
        ("if due is None or due < ctx.now:", "if not self.words:", "every_edit_is_indexed"),
    ],
)
def test_the_chaos_test_of_the_notes_finds_a_planted_bug(tmp_path: Path, right: str, wrong: str, check: str) -> None:
    project = made(tmp_path, "my_thing", Template.NOTES)
    document = project / "my_thing" / "__init__.py"
    document.write_text(document.read_text().replace(right, wrong))
    (test,) = set(re.findall(r"^moot chaos \w+ (\S+)", (project / "README.md").read_text(), re.MULTILINE))

    done = moot("chaos", "sim", test, "--seeds", "2", "--jobs", "1", "--json", cwd=project)

    assert {failure["check"] for failure in done.json["failures"]} == {check}


@pytest.mark.parametrize(
    ("options", "extras"),
    [("--template web", []), ("--template notes", ["yjs"]), ("--template party", ["wasm"]), ("--lang rust", ["wasm"])],
)
def test_the_command_names_the_extra_that_a_project_needs(tmp_path: Path, options: str, extras: list[str]) -> None:
    done = called("new", "my_thing", *options.split(), cwd=tmp_path)
    assert re.findall(r"pip install 'moot\[(\w+)]'", done.out) == extras


@pytest.mark.parametrize("template", [each for each in Template if not each.uses_vite])
def test_a_document_can_be_created_without_parameters_as_the_readme_says(tmp_path: Path, template: Template) -> None:
    project = made(tmp_path, "my_thing", template)
    assert "moot doc create my_thing/first --as alice@local\n" in (project / "README.md").read_text()
    assert load(project).simulate().state


@pytest.mark.skipif(shutil.which("npm") is None, reason="npm is not installed; this test builds a page")
@pytest.mark.extended
def test_a_new_page_is_built_and_passes_its_test_in_a_browser(tmp_path: Path) -> None:
    project = made(tmp_path, "my_thing", Template.WEB)
    npm = npm_in(project)
    npm("install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline")
    (project / "web" / "style.css").write_text("li { color: teal }")
    (project / "web" / "looks.ts").write_text('import "./style.css";\nexport { default } from "./logo.svg";\n')
    npm("run", "build")
    assert "export interface MyThingView" in (project / "web" / "document.ts").read_text()
    assert b"static/index.js" in dict(from_path(project).files)["my_thing/static/index.html"]
    assert (project / "my_thing/static/.vite/manifest.json").is_file(), "without it, no chunk is immutable"
    assert f"pass {1 if CHROMIUM else 0}\n" in npm("test")

    without = subprocess.run(
        ["npx", "vite"], cwd=project, env=environment(MOOT="none"), capture_output=True, text=True, timeout=300
    )
    assert "cannot find the moot executable" in without.stderr


@pytest.mark.skipif(shutil.which("npm") is None, reason="npm is not installed; this test is about TypeScript")
@pytest.mark.extended
async def test_a_new_document_in_typescript_passes_its_tests_and_has_a_live_page(tmp_path: Path) -> None:
    pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")
    project = made(tmp_path, "my_thing", Template.COUNTER, Language.TYPESCRIPT)
    npm = npm_in(project)
    npm("install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline")
    assert "2 passed" in npm("test")
    shutil.copytree(project, tmp_path / "auction", symlinks=True)
    assert load(project).__name__ == "MyThing"
    if CHROMIUM is not None:
        await click_in_two_windows(project, tmp_path)

    auction = tmp_path / "auction"
    for file in ("my_thing.ts", "my_thing.test.ts"):
        (auction / file).unlink()
    (auction / "people").mkdir()
    for sample in blocks(ROOT / "docs" / "authoring" / "typescript.md", "ts"):
        (auction / sample.partition("\n")[0].removeprefix("// ")).write_text(sample)
    package = auction / "package.json"
    package.write_text(package.read_text().replace("my_thing.ts", "auction.ts"))
    assert "1 passed" in npm_in(auction)("test"), "the samples of the manual"
    if CHROMIUM is not None:
        (tmp_path / "bidder").mkdir()
        await open_an_auction_and_bid(auction, tmp_path / "bidder")


async def click_in_two_windows(project: Path, folder: Path) -> None:
    """As the manual says: open the address of the page, log in, and click."""
    shown, asked = "document.querySelector('output').textContent", "!document.querySelector('#login').hidden"
    async with serving(project) as server:
        address = f"http://127.0.0.1:{server.port}/dev/main/"
        async with browsing(address, folder, ready=asked) as ann:
            ben = await ann.another(address)
            for page, name in ((ann, "ann"), (ben, "ben")):
                await page.until(asked)
                await page.run(f"window.prompt = () => '{name}'")
                await page.run("document.querySelector('#login').click()")
                await page.until(f"{shown} === '0' && document.querySelector('small').textContent === 'Saved'")
            await ann.run("document.querySelector('#add').click()")
            await ben.until(f"{shown} === '1'")
            assert ann.complaints + ben.complaints == []


async def open_an_auction_and_bid(project: Path, folder: Path) -> None:
    """The script of the manual works in the page of a new project."""
    shown = "document.querySelector('output').textContent"
    async with serving(project) as server:
        address = f"http://127.0.0.1:{server.port}/dev/vase/?as=ann@acme"
        async with browsing(address, folder, ready=f"{shown} === 'no auction yet'") as ann:
            for cents in (0, 100):
                await ann.run("document.querySelector('#add').click()")
                await ann.until(f"{shown} === 'A vase: {cents}'")


@pytest.mark.parametrize("hidden", [(), (".git", ".gitignore")])
def test_an_empty_directory_is_used(tmp_path: Path, hidden: tuple[str, ...]) -> None:
    (tmp_path / "duel").mkdir()
    for name in hidden:
        (tmp_path / "duel" / name).write_text("kept")
    project = made(tmp_path, "duel", Template.COUNTER)
    assert {path.name for path in project.iterdir()} == {
        "duel.py",
        "tests",
        "pyproject.toml",
        "README.md",
        ".gitignore",
        *hidden,
    }
    assert ((project / ".gitignore").read_text() == "kept") == (".gitignore" in hidden)


@pytest.mark.parametrize(("name", "document"), [("template", "Template"), ("mytemplate", "Mytemplate")])
def test_the_word_template_may_be_in_the_name(tmp_path: Path, name: str, document: str) -> None:
    program = BundleLoader().load(from_path(made(tmp_path, name, Template.COUNTER)).encode())
    assert program.schema()["document"] == document


def test_a_project_references_its_document_and_nothing_external(tmp_path: Path) -> None:
    (tmp_path / "secret.py").write_text("")
    project = made(tmp_path, "duel", Template.COUNTER)
    assert from_path(project) == from_path(project / "duel.py")
    for wrong in ('"../secret.py"', '"/etc/passwd"', '"none.py"', "1", '""', '"tests"'):
        (project / "pyproject.toml").write_text(f"[tool.moot]\ndocument = {wrong}\n")
        with pytest.raises(InvalidBundle, match="document must be a Python file"):
            from_path(project)
    (project / "pyproject.toml").write_text("[tool.moot\n")
    with pytest.raises(InvalidBundle, match="cannot be read"):
        from_path(project)


@pytest.mark.extended
def test_the_page_is_served_until_the_command_is_signalled(tmp_path: Path) -> None:
    project = made(tmp_path, "duel", Template.GAME)
    process = subprocess.Popen(
        [sys.executable, "-m", "cluster", "dev", ".", "--port", "0", "--json"],
        cwd=project,
        env=environment(),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    try:
        assert process.stdout is not None
        url = json.loads(process.stdout.readline())["url"]
        assert json.loads(process.stdout.readline()) == {"saves": 1, "findings": ""}
        with urllib.request.urlopen(url, timeout=20) as answer:
            assert b"moot dev" in answer.read()
        port = url.split(":")[2].split("/")[0]
        assert moot("dev", ".", "--port", port, cwd=project).code == 2
    finally:
        process.send_signal(signal.SIGINT)
        _, errors = process.communicate(timeout=30)
    assert process.returncode == 0, errors
    assert "Traceback" not in errors


def test_dev_check_refuses_code_that_a_deployment_refuses(tmp_path: Path) -> None:
    (tmp_path / "bad.py").write_text("import time\n")
    refused = called("dev", "bad.py", "--check", cwd=tmp_path)
    assert refused.code == 4
    assert "bad.py:1: ambient-time" in refused.err
    assert called("dev", "none.py", "--check", cwd=tmp_path).code == 2


WHEEL = "file:///srv/wheels/moot-0.3.0-py3-none-any.whl"
REPOSITORY = "https://git.example/moot.git"


@pytest.mark.parametrize(
    ("origin", "expected"),
    [
        ({"url": WHEEL, "archive_info": {"hash": "sha256=00"}}, f"moot @ {WHEEL}"),
        ({"url": "file:///home/ann/moot", "dir_info": {"editable": True}}, "moot @ file:///home/ann/moot"),
        (
            {"url": REPOSITORY, "vcs_info": {"vcs": "git", "requested_revision": "main", "commit_id": "24deafd"}},
            f"moot @ git+{REPOSITORY}@24deafd",
        ),
        (
            {"url": REPOSITORY, "vcs_info": {"vcs": "git", "commit_id": "24deafd"}, "subdirectory": "moot"},
            f"moot @ git+{REPOSITORY}@24deafd#subdirectory=moot",
        ),
        (None, "moot"),
    ],
    ids=["wheel", "checkout", "git", "folder-of-git", "index"],
)
def test_a_project_requires_the_moot_version_that_created_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, origin: dict[str, Any] | None, expected: str
) -> None:
    """As installers note it (PEP 610)."""
    installed = tmp_path / "moot-0.3.0.dist-info"
    installed.mkdir()
    (installed / "METADATA").write_text("Metadata-Version: 2.4\nName: moot\nVersion: 0.3.0\n")
    if origin is not None:
        (installed / "direct_url.json").write_text(json.dumps(origin))
    monkeypatch.syspath_prepend(tmp_path)
    assert tomllib.loads(project_files("duel", Template.GAME)["pyproject.toml"].decode())["project"]["dependencies"] == [
        expected
    ]
    in_c = tomllib.loads(guest_files("duel", Language.C)["pyproject.toml"].decode())
    assert in_c["project"]["dependencies"] == [expected.replace("moot", "moot[wasm]", 1)]
