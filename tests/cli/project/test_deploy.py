"""Tests for `moot deploy` on a secure cluster."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from cluster.tools.local.local_cluster import LocalCluster
from cluster.tools.local.routers import wait_for_router
from tests.cli.project.npm import npm_in
from tests.cli.project.pages import wait_for_page
from tests.cli.terminal import Finished, called, until
from tests.documents.typescript.project import needs_node
from tests.tools.devserver.browser import CHROMIUM, browsing
from tests.tools.devserver.projects import save, write_wiki
from tests.tools.devserver.vite_site import write_site

pytestmark = pytest.mark.slow

Deploy = Callable[..., Finished]
SITE = """
from moot import Document, anyone

class Site(Document, page="static/index.html"):
    gate = anyone
"""


@pytest.fixture(scope="module")
def local(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    local = LocalCluster.create(tmp_path_factory.mktemp("deploy") / "cluster", 1, shards=1, http=True, secure=True, tied=True)
    run = partial(called, MOOT_CLUSTER=str(local.folder))
    try:
        local.scale_routers(1)
        for server in local.servers:
            local.start(server)
        until(lambda: run("status", cwd=local.folder), lambda done: done.code == 0)
        asyncio.run(wait_for_router(local, local.routers[0], 60))
        yield local
    finally:
        local.kill_all()


@pytest.fixture
def deploy(local: LocalCluster) -> Deploy:
    return partial(called, "deploy", "--json", MOOT_CLUSTER=str(local.folder))


def test_status_lists_the_router(local: LocalCluster) -> None:
    assert local.routers[0].address in called("status", cwd=local.folder, MOOT_CLUSTER=str(local.folder)).out


def test_every_deployment_reports_the_url_at_the_router(local: LocalCluster, deploy: Deploy, tmp_path: Path) -> None:
    (tmp_path / "pyproject.toml").write_text('[tool.moot]\ndocument = "home"\n')
    (tmp_path / "home/static").mkdir(parents=True)
    (tmp_path / "home/__init__.py").write_text(SITE)
    (tmp_path / "home/static/index.html").write_text("<p>Hello</p>")
    port = local.routers[0].http_port
    for options in (("--host", "Site.localhost"), ()):
        assert deploy(*options, cwd=tmp_path).json["urls"] == [f"http://site.localhost:{port}/"]
    wait_for_page(f"http://site.localhost:{port}/")


@needs_node
@pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; this test is about a page in a browser")
async def test_a_vite_application_keeps_working_in_an_open_tab_across_a_deployment(deploy: Deploy, tmp_path: Path) -> None:
    project = tmp_path / "project"

    def release(number: int) -> str:
        write_site(project, number)
        done = deploy("--host", "vite.localhost", cwd=project)
        assert done.code == 0, done.out + done.err
        (warning,) = done.json["warnings"]
        assert "static/.env is not deployed" in warning
        wait_for_page(done.json["urls"][0])
        return done.json["urls"][0]

    write_site(project, 1)
    npm_in(project)("install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline")
    url = await asyncio.to_thread(release, 1)
    async with browsing(url, tmp_path, ready="window.showResults !== undefined") as tab:
        assert await tab.run("Promise.all([fromWorker, widthOfA])") == [1, 30]
        await asyncio.to_thread(release, 2)
        assert await tab.run("showResults()") == [1, "1"]
        reloaded = await tab.another(await tab.run("location.href"))
        await reloaded.until("window.showResults !== undefined")
        assert await reloaded.run("Promise.all([fromWorker, showResults()])") == [2, [2, "2"]]
        assert tab.complaints + reloaded.complaints == []


def test_no_space_changes_unless_the_cluster_accepts_all(deploy: Deploy, tmp_path: Path) -> None:
    def changed() -> list[str]:
        return [name for name, row in deploy(cwd=tmp_path).json["spaces"].items() if row["changed"]]

    hall, desks = tmp_path / "hall.py", tmp_path / "desks.py"
    (tmp_path / "pyproject.toml").write_text('[tool.moot]\ndocument = "hall.py"\nspaces = ["desks.py"]\n')
    save(hall, "Hall")
    save(desks, "Desk", "Chair")
    assert sorted(changed()) == ["chair", "desk", "hall"]
    desks.write_text(desks.read_text().replace("+= 1", "+= 2"))
    hall.write_text(hall.read_text().replace("def add", "def renamed"))
    assert deploy(cwd=tmp_path).code == 4
    save(hall, "Hall")
    assert sorted(changed()) == ["chair", "desk"]


def test_a_project_is_deployed_whole_or_not_at_all(local: LocalCluster, deploy: Deploy, tmp_path: Path) -> None:
    settings = partial(called, "space", "settings", "--json", cwd=tmp_path, MOOT_CLUSTER=str(local.folder))
    save(tmp_path / "porch.py", "Porch")
    write_wiki(tmp_path, 'document = "porch.py"\nspaces = ["wiki:Page"]')
    assert "wiki needs the class Search" in deploy(cwd=tmp_path).out
    assert settings("wiki").code == settings("porch").code == 4

    write_wiki(tmp_path, 'document = "wiki"\nsettings.wiki.page_policy = "img-src https:"')
    assert list(deploy("--host", "wiki.localhost", cwd=tmp_path).json["spaces"]) == ["search", "wiki"]
    wiki, search = (settings(space).json["settings"] for space in ("wiki", "search"))
    assert (wiki["hosts"], wiki["page_policy"], search["page_spaces"]) == (["wiki.localhost"], "img-src https:", ["wiki"])

    write_wiki(tmp_path, 'document = "renamed:Page"\nsettings.page_spaces = []')
    (tmp_path / "wiki").rename(tmp_path / "renamed")
    assert list(deploy(cwd=tmp_path).json["spaces"]) == ["search", "wiki"]
    assert settings("search").json["settings"]["page_spaces"] == []


def test_an_implied_class_does_not_replace_another_project(deploy: Deploy, tmp_path: Path) -> None:
    save(tmp_path / "people.py", "Person")
    assert deploy("people.py", cwd=tmp_path).code == 0
    save(tmp_path / "club.py", "Person", "Club")
    (tmp_path / "pyproject.toml").write_text('[tool.moot]\ndocument = "club.py:Club"\n')
    done = deploy(cwd=tmp_path).json
    assert list(done["spaces"]) == ["club"]
    assert "person keeps the code of another project" in done["warnings"][0]


@pytest.fixture
def moot(local, tmp_path):
    return partial(called, cwd=tmp_path, MOOT_CLUSTER=str(local.folder))


def write_pair(folder, name, description):
    """Write the wiki with the spaces `name`, which has the page, and `name`-search, which admits guests."""
    write_wiki(folder, f'document = "wiki:Page"\n{description}')
    file = folder / "wiki/__init__.py"
    source = file.read_text().replace('space="wiki"', f'space="{name}"')
    file.write_text(source.replace("Search(Document", f'Search(Document, guests=True, space="{name}-search"'))
    return file


def test_an_owner_deploys_beside_a_space_that_it_may_not_inspect(moot, tmp_path):
    moot("authority", "add", "teams", "--cluster")
    moot("access", "grant", "ci@teams", "owner:owned", "--reason", "deployments")
    moot("token", "create", "ci@teams", "--ttl", "1h", "--context", str(tmp_path / "ci.toml"))
    write_pair(tmp_path, "owned", "")
    for options in ((), ("--check",), ()):
        assert list(moot("deploy", "--json", "--context", str(tmp_path / "ci.toml"), *options).json["spaces"]) == ["owned"]


def test_a_check_shows_what_a_deployment_changes_and_changes_nothing(moot, tmp_path):
    run = partial(moot, "deploy", "--json", "--host", "Dry.localhost")
    file = write_pair(tmp_path, "dry", 'settings.dry.http_origins = ["https://b.example", "https://a.example"]')
    check = run("--check")
    assert check.code == 0, "the message resolves against the new code of its target"
    changes = {space: row["changes"] for space, row in check.json["spaces"].items()}
    assert set(changes["dry"]) == {"code", "page", "hosts", "http_origins"}
    assert set(changes["dry-search"]) == {"code", "guests", "page_spaces"}
    assert 'page_spaces: none -> ["dry"] (access)' in moot("deploy", "--check").out
    assert moot("space", "show", "dry").code == moot("space", "show", "dry-search").code == 4

    for space, row in run().json["spaces"].items():
        assert row["code_hash"].startswith(changes[space]["code"]["after"])
    assert [row["changes"] for row in run("--check").json["spaces"].values()] == [{}, {}]

    assert moot("doc", "send", "dry-search/all", "put", '{"words": []}').code == 0
    file.write_text(file.read_text().replace("pass", "words.pop()"))
    check = run("--check")
    assert (check.code, [row["differs"] for row in check.json["spaces"].values()]) == (1, [False, True])


@needs_node
def test_a_failed_build_deploys_nothing(deploy: Deploy, tmp_path: Path) -> None:
    (tmp_path / "package.json").write_text(json.dumps({"scripts": {"build": "exit 1"}}))
    failed = deploy(cwd=tmp_path)
    assert failed.code == 2
    assert "npm run build failed" in failed.out + failed.err
