"""Tests that a page build that cannot succeed stops a deployment with a next step."""

from types import SimpleNamespace

import pytest

from cluster.foundation.command_errors import WrongUsage
from cluster.tools.projects import page_build

PACKAGE = '{"scripts": {"build": "vite build"}}'


@pytest.mark.parametrize(
    ("package", "npm", "cause", "next_step"),
    [
        ("{", "npm", "package.json", "correct the file"),
        (PACKAGE, None, "`npm` was not found", "install Node.js"),
        (PACKAGE, "npm", "npm run build failed", "npm install"),
    ],
)
def test_a_failed_build_names_its_cause(tmp_path, monkeypatch, package, npm, cause, next_step):
    (tmp_path / "package.json").write_text(package)
    monkeypatch.setattr(page_build.shutil, "which", lambda program: npm)
    monkeypatch.setattr(page_build.subprocess, "run", lambda *_, **__: SimpleNamespace(returncode=1))
    with pytest.raises(WrongUsage, match=cause) as failed:
        page_build.build_pages(tmp_path)
    assert failed.value.next_step == next_step
