"""Tests that the wheel alone takes a project with two classes, CodeMirror and a worker to a working site."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.tools.local.local_cluster import LocalCluster
from tests.cli.project.npm import npm_in
from tests.cli.project.pages import wait_for_page
from tests.cli.terminal import environment
from tests.documents.typescript.project import needs_node
from tests.tools.devserver.browser import CHROMIUM, browsing

pytestmark = [
    pytest.mark.slow,
    pytest.mark.extended,
    needs_node,
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed"),
]

VERSIONS = json.loads((Path(__file__).parents[1] / "editors/package.json").read_text())["devDependencies"]
LIBRARIES = ("@codemirror/state", "@codemirror/view", "y-codemirror.next", "y-protocols", "yjs")
SETTINGS = """
[tool.moot.settings.wiki]
page_policy = "style-src 'unsafe-inline'"
"""
DOCUMENTS = """
from datetime import timedelta

from moot import Command, Document, Maybe, Principal, anyone, field, on, read
from moot.yjs.ydocument import YDocument


class Index(Document, on_missing="create", guests=True):
    gate = anyone
    title: str = field.public("")

    @on.message
    def put(self, ctx: Command, text: str) -> None:
        ctx.ask(Principal("titles", "service"), text, then=self.titled, within=timedelta(hours=1))

    @on.answer
    def titled(self, ctx: Command, title: Maybe[str]) -> None:
        self.title = title.value or ""


class Page(YDocument, space="wiki", page="static/index.html", on_missing="create", guests=True):
    gate = anyone

    @read.policy
    def may_read(self, who: Principal) -> bool:
        return True

    @read.policy
    def may_edit(self, who: Principal) -> bool:
        return True

    @on.message
    def publish(self, ctx: Command, text: str) -> None:
        ctx.send(Index.put, "all", text, on_missing="create")
"""
WORKER = """
from moot.workers import worker


@worker("titles@service")
async def title(text: str) -> str:
    return text.title()
"""
SCRIPT = """
import { EditorView } from "@codemirror/view";
import { connect } from "moot-client";
import { MootProvider } from "moot-client/yjs";
import { yCollab } from "y-codemirror.next";
import * as Y from "yjs";

const client = connect({ guest: true });
const page = client.document("wiki/home");
const provider = new MootProvider(page, new Y.Doc());
const editor = new EditorView({ parent: document.body, extensions: [yCollab(provider.doc.getText(), provider.awareness)] });
client.document<{ title: string }>("index/all").subscribe((view) => (document.title = view?.title ?? ""));
Object.assign(window, { editor, page, provider });
"""
FILES = {
    "wiki/__init__.py": DOCUMENTS,
    "workers.py": WORKER,
    "web/main.ts": SCRIPT,
    "web/index.html": '<!doctype html><body><script type="module" src="./main.ts"></script>',
}


def test_one_deployment_gives_a_working_site(installed: Path, tmp_path: Path) -> None:
    project, command = tmp_path / "wiki", (sys.executable, "-m", "moot")
    local = LocalCluster.create(tmp_path / "cluster", 1, shards=1, http=True, secure=True)
    variables = environment(PYTHONPATH=str(installed), MOOT_CLUSTER=str(local.folder), MOOT=str(tmp_path / "moot"))

    def moot(*arguments: str, cwd: Path = project) -> str:
        done = subprocess.run([*command, *arguments], cwd=cwd, env=variables, capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    moot("new", "wiki", "--template", "web", cwd=tmp_path)
    (project / "wiki/static/index.html").unlink()
    for name, text in (FILES | {"pyproject.toml": (project / "pyproject.toml").read_text() + SETTINGS}).items():
        (project / name).write_text(text)
    libraries = [f"{name}@{VERSIONS[name]}" for name in LIBRARIES]
    npm_in(project)("install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline", *libraries)
    try:
        moot("up", "--routers", "1", "--detach")
        moot("authority", "add", "service", "--cluster")
        (url,) = json.loads(moot("deploy", "--host", "wiki.localhost", "--json"))["urls"]
        wait_for_page(url)
        with subprocess.Popen([*command, "worker", "."], cwd=project, env=variables) as worker:
            try:
                asyncio.run(edit_and_publish(url, tmp_path))
            finally:
                worker.kill()
    finally:
        moot("down")


async def edit_and_publish(url: str, folder: Path) -> None:
    async with browsing(url, folder / "ann", ready="window.provider?.synced") as writer:
        assert await writer.run("getComputedStyle(editor.dom).display") == "flex", "CodeMirror's own styles apply"
        await writer.run("editor.focus()")
        await writer.call("Input.insertText", text="green tea")
        reader = await writer.another(url)
        await reader.until("editor.state.doc.toString() === 'green tea'")
        await reader.run("page.send('publish', { text: editor.state.doc.toString() })")
        await writer.until("document.title === 'Green Tea'")
        assert writer.complaints + reader.complaints == []
