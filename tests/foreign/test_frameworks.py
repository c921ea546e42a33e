"""Tests for the React and Svelte examples in docs/authoring/frameworks.md, with the browser client and a live document."""

from __future__ import annotations

import asyncio
import json
import shutil
from pathlib import Path

import pytest

from cluster.tools.projects.npm_package import NAME, write_package
from tests.foreign import packages
from tests.project.code_blocks import ROOT, blocks
from tests.tools.devserver.live_pages import clicks
from tests.tools.devserver.serving import serving

MANUAL = ROOT / "docs" / "authoring" / "frameworks.md"
NODE_MISSING = "Node.js and npm are not installed; this test is about frameworks that run on them"


@pytest.mark.skipif(not (shutil.which("node") and shutil.which("npm")), reason=NODE_MISSING)
async def test_the_components_of_the_manual_follow_a_document(tmp_path: Path) -> None:
    await asyncio.to_thread(packages.install)
    (shared,) = [block for block in blocks(MANUAL, "javascript") if "export const clicks" in block]
    (tmp_path / "clicks.js").write_text(shared)
    (tmp_path / "Clicks.jsx").write_text(*blocks(MANUAL, "jsx"))
    (tmp_path / "Clicks.svelte").write_text(*blocks(MANUAL, "svelte"))
    (tmp_path / "package.json").write_text('{"type": "module"}')
    write_package(tmp_path / "node_modules" / NAME)
    for installed in packages.MODULES.iterdir():
        (tmp_path / "node_modules" / installed.name).symlink_to(installed)
    shutil.copy(Path(__file__).with_name("frameworks.js"), tmp_path)
    async with serving(clicks(tmp_path)) as server:
        command = ["node", "--experimental-websocket", "--no-warnings", "frameworks.js"]
        process = await asyncio.create_subprocess_exec(
            *command, f"http://127.0.0.1:{server.port}/dev/main/?as=ann", cwd=tmp_path, stdout=-1, stderr=-1
        )
        output, error = await asyncio.wait_for(process.communicate(), 60)
    assert process.returncode == 0, error.decode()
    assert json.loads(output) == {
        "react": ["0", "1"],
        "status": "Saved",
        "attempts": [[False, "too late"], [False, ""], [False, ""], [True, ""]],
        "clock": ["1", "2"],
        "svelte": "1",
    }
