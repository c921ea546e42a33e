"""Tests the TypeScript base for Yjs documents, and the provider in Node.js and Chromium against a real node."""

import asyncio
import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster
from cluster.documents.typescript.building import build
from cluster.simulate import load
from cluster.tools.projects.npm_package import NAME, write_package
from cluster.yjs import read_text
from tests.documents.typescript.project import needs_node
from tests.end_to_end.clusters import kept_running, run_moot
from tests.foreign import packages
from tests.project.code_blocks import ROOT, blocks
from tests.seeds import extended
from tests.tools.devserver.browser import CHROMIUM, browsing
from tests.tools.devserver.gestures import ASKS_BEFORE_CLOSING
from tests.yjs import base_scenarios
from tests.yjs.base_scenarios import LONG_SCENARIO, SCENARIOS, check

pytestmark = needs_node

HERE = Path(__file__).parent
TIMEOUT_S = 300
MANUAL = ROOT / "docs" / "authoring" / "yjs.md"
SAMPLES = {block.split()[1]: block for block in blocks(MANUAL, "ts") if block.startswith("// ")}
PAGE = """<!doctype html><meta charset="utf-8"><main></main><output></output><script type="module" src="page.js"></script>"""
SWITCH = """
if (sessionStorage.offline) WebSocket = function () { throw new Error('the network is down'); };
addEventListener('beforeunload', (event) => event.isTrusted && event.stopImmediatePropagation()); // the user leaves anyway
"""
INDEXEDDB_FLUSHED = """new Promise((done) => {
  indexedDB.open("notes/plan").onsuccess = ({ target }) => {
    target.result.transaction("updates").objectStore("updates").count().onsuccess = () => done();
  };
})"""
"""A read waits for the writes that were started before it."""
EXTENDED_SCENARIOS = (
    base_scenarios.the_threshold_grows_with_the_snapshot,
    base_scenarios.an_outdated_or_impossible_snapshot_is_ignored,
    base_scenarios.a_log_that_grew_during_a_compaction_is_compacted_again,
    base_scenarios.an_update_costs_the_same_however_long_the_log_is,
    LONG_SCENARIO,
)


def run(project, *command):
    done = subprocess.run(command, cwd=project, capture_output=True, text=True, timeout=TIMEOUT_S)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    """A built project with team_note.ts, the locked packages and this repository's npm package."""
    folder = tmp_path_factory.mktemp("yjs")
    packages.install(HERE.parent)
    write_package(folder / "node_modules" / NAME)
    for installed in (HERE.parent / "node_modules").iterdir():
        (folder / "node_modules" / installed.name).symlink_to(installed)
    for name in ("team_note.ts", "scenarios.mjs", "retention.mjs"):
        shutil.copy(HERE / name, folder)
    (folder / "package.json").write_text(json.dumps({"type": "module", "moot": {"document": "team_note.ts"}}))
    build(folder)
    return folder


@pytest.fixture(scope="module")
def typescript_note(project):
    return load(project)


@pytest.fixture(scope="module")
def cluster(project, tmp_path_factory):
    spaces = {"python": HERE.parents[1] / "yjs" / "team_note.py", "typescript": project}
    yield from kept_running(LiveCluster(tmp_path_factory.mktemp("cluster") / "data", 1, shards=1, http=True), spaces)


@pytest.mark.parametrize(
    "scenario", [extended(each) if each in EXTENDED_SCENARIOS else each for each in (*SCENARIOS, LONG_SCENARIO)]
)
def test_the_typescript_base(typescript_note, scenario):
    check(typescript_note, scenario)


@pytest.mark.parametrize("space", ["python", extended("typescript")])
def test_the_provider(project, cluster, space):
    node = cluster.nodes[0]
    moot = [sys.executable, "-m", "moot", "--address", node.address]
    report = run(project, "node", "--test-reporter=tap", "scenarios.mjs", f"http://127.0.0.1:{node.http_port}", space, *moot)
    count = (HERE / "scenarios.mjs").read_text().count("\nscenario(")
    assert f"# pass {count}\n" in report


def test_a_client_keeps_only_the_documents_in_use(project, cluster):
    run(project, "node", "--expose-gc", "retention.mjs", f"http://127.0.0.1:{cluster.nodes[0].http_port}", "python")


@pytest.mark.extended
def test_the_typescript_examples_type_check_and_build(project):
    folder = project / "manual"
    folder.mkdir()
    for name, source in SAMPLES.items():
        (folder / name).write_text(source)
    (folder / "package.json").write_text(json.dumps({"type": "module", "moot": {"document": "note.ts"}}))
    options = ["--noEmit", "--strict", "--skipLibCheck", "--target", "es2023", "--module", "preserve"]
    run(folder, "node", "../node_modules/typescript/bin/tsc", *options, *SAMPLES, "../team_note.ts")
    (folder / "node_modules").symlink_to(project / "node_modules")
    note = load(folder).simulate(by="ann@acme")
    assert [note.visitor(who).view().get("editable") for who in ("ann@acme", "bob@acme")] == [True, None]


async def deploy_page(project, cluster, tmp_path, source):
    """Deploy the manual's note with a page, and return the page's URL without the principal."""
    static = tmp_path / "notes" / "static"
    static.mkdir(parents=True)
    (static.parent / "__init__.py").write_text(blocks(MANUAL, "python")[0])
    (static / "index.html").write_text(PAGE)
    (project / "page.ts").write_text(source)
    bundling = ["page.ts", "--bundle", "--minify", "--format=esm", f"--outfile={static / 'page.js'}"]
    await asyncio.to_thread(run, project, "node_modules/.bin/esbuild", *bundling)
    await cluster.deploy("notes", static.parent)
    await run_moot(cluster, "space", "settings", "notes", "--set", "page_policy=style-src 'unsafe-inline'")
    return f"http://127.0.0.1:{cluster.nodes[0].http_port}/notes/plan/static/?as="


@pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")
@pytest.mark.parametrize(("editor", "root"), [("lexical", "root"), ("tiptap", "default")])
async def test_a_rich_text_editor_shares_text_and_cursors_and_backends_read_its_lines(project, cluster, tmp_path, editor, root):
    (project / "lexical.ts").write_text(SAMPLES["lexical.ts"])
    url = await deploy_page(project, cluster, tmp_path, (HERE / f"{editor}_page.mjs").read_text())
    shown = "document.querySelector('[contenteditable]').textContent"

    async with browsing(f"{url}ann@acme", tmp_path, "window.provider?.synced") as ann:
        await ann.run("fill()")
        await ann.until(f"{shown}.includes('plums') && provider.saved")
        bob = await ann.another(f"{url}bob@acme")
        await bob.until(f"{shown}.includes('plums')")
        await ann.call("Emulation.setFocusEmulationEnabled", enabled=True)
        await ann.run("focusEnd()")
        await ann.call("Input.insertText", text="!")
        await bob.until(f"{shown}.includes('plums!') && document.body.textContent.includes('ann@acme')")
        assert ann.complaints == bob.complaints == []

    script = f"""
        import {{ connect }} from "moot-client";
        import {{ readText }} from "moot-client/yjs/backend";
        const client = connect({{ url: new URL("{url}").origin, principal: "bob@acme" }});
        process.stdout.write(await readText(client.document("notes/{editor}"), "{root}"));
        client.close();
    """
    lines = "first\nunlinked\napples\npears\nplums!"
    assert await asyncio.to_thread(run, project, "node", "--input-type=module", "--eval", script) == lines
    async with cluster.client(principal="bob@acme") as client:
        assert await read_text(client.document("notes", editor), root) == lines


@pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")
async def test_codemirror_shows_remote_cursors_and_keeps_offline_edits_across_a_reload(project, cluster, tmp_path):
    source = SAMPLES["codemirror.ts"] + "Object.assign(window, { editor, provider });"
    url = await deploy_page(project, cluster, tmp_path, source)
    saved = "provider.saved && document.querySelector('output').value === 'Saved'"

    async def enter(tab, text):
        await tab.run("editor.focus()")
        await tab.call("Input.insertText", text=text)

    async with browsing(f"{url}ann@acme", tmp_path, saved) as ann:
        bob = await ann.another(f"{url}bob@acme")
        await bob.until(f"{saved} && editor.state.readOnly")
        await enter(ann, "hello")
        await bob.until("editor.state.doc.toString() === 'hello'")
        await bob.until("editor.posAtDOM(document.querySelector('.cm-ySelectionCaret')) === 5")
        assert await bob.run("document.querySelector('.cm-ySelectionInfo').textContent") == "ann@acme"
        assert await bob.run("getComputedStyle(document.querySelector('.cm-ySelectionCaret')).position") == "relative"

        await ann.until(saved)
        await ann.call("Page.addScriptToEvaluateOnNewDocument", source=SWITCH)
        await ann.run("sessionStorage.offline = true; delete window.editor; location.reload()")
        await ann.until("editor.state.doc.toString() === 'hello'")
        await enter(ann, "offline ")
        await ann.until("provider.doc.getText('default').length === 13 && !provider.saved")
        assert await ann.run(ASKS_BEFORE_CLOSING)
        await ann.run(INDEXEDDB_FLUSHED)
        await ann.run("delete sessionStorage.offline; location.reload()")
        await bob.until("editor.state.doc.toString() === 'offline hello'")
        assert ann.complaints == bob.complaints == []
