"""Tests that the data directory, the archive and the exports of each release open and serve after at most one deployment."""

import asyncio
import re
import shutil
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster, until
from tests.cli.terminal import called
from tests.end_to_end.clusters import moot_prints
from tests.seeds import share
from tests.upgrade.mixed_cluster import MixedCluster, run_release
from tests.upgrade.operated_cluster import complete_code
from tests.upgrade.payouts import OWNER, SECRET, Payouts, check_current_rules, check_replay, must, timeline
from tests.upgrade.release import TOOLS, earlier_releases

OLDEST, *BETWEEN, LATEST = earlier_releases()
FIRST_WITH_ARCHIVES = "0.2.0"
FIRST_WITH_EXPORTS = "0.4.0"

pytestmark = pytest.mark.slow


def releases_from(first):
    """Parametrize a test with the releases from `first` on. CI runs the oldest and the latest of all releases."""
    in_ci = [release for release in (OLDEST, LATEST) if release.version >= first]
    releases = share([*in_ci, *(release for release in BETWEEN if release.version >= first)], len(in_ci))
    return pytest.mark.parametrize("release", releases, indirect=True, ids=lambda release: release.version)


@dataclass
class Stored:
    """What a node of a release has left behind. `folder` has a copy of its data directory, its archive and its exports."""

    payouts: Payouts
    stopped: MixedCluster
    folder: Path


@pytest.fixture(scope="module")
def written():
    """The stored data by release. Pytest would not keep a fixture whose parameters differ from test to test."""
    return {}


@pytest.fixture
def stored(written, release, code, tmp_path_factory, monkeypatch):
    if release not in written:
        folder = tmp_path_factory.mktemp("stored")
        if release.version >= FIRST_WITH_EXPORTS and not (TOOLS / release.archive.name).exists():
            code = complete_code(release.version, folder)
        written[release] = asyncio.run(write(release.version, code, folder, monkeypatch))
    written[release].stopped.patch = monkeypatch
    return written[release]


async def write(release, code, folder, patch):
    (folder / "live-archive").mkdir()
    settings = {"archive": str(folder / "live-archive"), "archive_every_ms": 200} if release >= FIRST_WITH_ARCHIVES else {}
    live = MixedCluster(folder / "cluster", 1, shards=1, settings=settings)
    live.code, live.patch = code, patch
    (node,) = live.nodes
    payouts = Payouts(release)

    async def is_archived():
        return not (await live.ask(node, "GetStatus")).archive.lag_ms

    async with live:
        await payouts.write(live)
        if release >= FIRST_WITH_EXPORTS:
            for space in payouts.sources:
                run_release(code, "space", "export", space, folder / space, "--address", node.address)
        await until(is_archived, "the archive has every command")
        await live.stop(node)

    (folder / "live-archive").rename(folder / "archive")
    live.local.data_path(node).rename(folder / "data")
    live.code = None
    return Stored(payouts, live, folder)


@asynccontextmanager
async def upgraded_cluster(stored):
    """The node of the release on the current code, with its data as the release left it."""
    live = stored.stopped
    for kept, used in (("data", live.local.data_path(live.nodes[0])), ("archive", stored.folder / "live-archive")):
        shutil.rmtree(used, ignore_errors=True)
        shutil.copytree(stored.folder / kept, used)
    async with live:
        yield live
    assert live.errors(live.nodes[0]) == []


@asynccontextmanager
async def new_cluster(folder):
    async with LiveCluster(folder, 1, shards=1) as live:
        yield live
        check_log(live)


@asynccontextmanager
async def restored_cluster(stored, folder):
    live = LiveCluster(folder, 1, shards=1)
    restore = ("backup", "restore", str(stored.folder / "archive"), str(live.local.data_path(live.nodes[0])))
    done = await asyncio.to_thread(called, *restore, cwd=folder)
    assert done.code == 0, done.out + done.err
    async with live:
        yield live
        check_log(live)


def check_log(live):
    assert " ERROR " not in live.local.log_path(live.nodes[0]).read_text()


async def follow_remedy(live, said, space, source, folder):
    """Deploy the source of a space as a message says. It needs another version only after a rollback."""
    remedy = re.search(rf"deploy it(?: as version (\d+), because of a rollback)?: moot space deploy {space} FILE", said)
    assert remedy, said
    version = (await timeline(live, space))[-1][1]
    if remedy[1]:
        assert space == "reverted"
        source = source.replace(f"version={version}", f"version={remedy[1]}")
        version = int(remedy[1])

    (folder / "payout.py").write_text(source)
    await must(live, "space", "deploy", space, folder / "payout.py")
    assert (await timeline(live, space))[-1][1] == version


async def timelines(live, payouts):
    return [await timeline(live, space) for space in payouts.sources]


@releases_from(OLDEST.version)
async def test_a_data_directory_serves(stored, tmp_path):
    payouts = stored.payouts
    async with upgraded_cluster(stored) as live:
        assert "space plain: its code has the rules of release" in (await moot_prints(live, "status")).out
        if not payouts.is_restampable:
            before = await timelines(live, payouts)
            refused = await moot_prints(live, "node", "finish-upgrade")
            assert refused.code == 4
            assert await timelines(live, payouts) == before
            async with live.client(principal=OWNER) as client:
                assert SECRET in (await client.send("plain", "busy", "describe")).value, "it serves under its old rules"
            assert "moot node finish-upgrade --only-nodes" in refused.err
            await must(live, "node", "finish-upgrade", "--only-nodes")
            for space, source in payouts.sources.items():
                await follow_remedy(live, refused.err, space, source, tmp_path)

        await must(live, "node", "finish-upgrade")
        assert "rules of release" not in (await moot_prints(live, "status")).out
        await payouts.check(live)
        await check_earlier_states(live)


async def check_earlier_states(live):
    """Check that a state which the first version computed, in its old format, can be copied and put back."""
    first_payment = 2
    view = {"amounts": [30], "log": [], "total": 30}
    await must(live, "doc", "fork", "plain/idle", "--at", first_payment, "--to", "plain/copy", "--force")  # a ban came later
    await check_copy(live, "plain", "copy", view)

    await must(live, "doc", "repair", "plain/idle", "--back-to", first_payment, "--reason", "a wrong payment", "--force")
    await check_copy(live, "plain", "idle", view | {"total": 42})  # a field that the state lacks keeps its value


@releases_from(FIRST_WITH_ARCHIVES)
async def test_an_archive_serves(stored, tmp_path):
    payouts = stored.payouts
    async with restored_cluster(stored, tmp_path / "restored") as live:
        said = await must(live, "backup", "release")
        assert ("the upgrade is finished" in said) == payouts.is_restampable
        if not payouts.is_restampable:
            for space, source in payouts.sources.items():
                await follow_remedy(live, said, space, source, tmp_path)
            assert "afterward, run: moot node finish-upgrade" in said
            await must(live, "node", "finish-upgrade")
        await payouts.check(live)


@releases_from(FIRST_WITH_EXPORTS)
async def test_an_export_serves_in_a_new_cluster(stored, tmp_path):
    await check_imports(stored.payouts, stored.folder, tmp_path, needs_deployment=False)


@releases_from(OLDEST.version)
async def test_stored_code_moves_to_a_new_cluster_in_exports_of_the_current_release(stored, tmp_path):
    """Code that needs its author is exported as it was stored. Other code is restamped, but its documents lag behind."""
    payouts = stored.payouts
    async with upgraded_cluster(stored) as live:
        await moot_prints(live, "node", "finish-upgrade")
        for space in payouts.sources:
            await must(live, "space", "export", space, tmp_path / space)
    await check_imports(payouts, tmp_path, tmp_path, needs_deployment=not payouts.is_restampable)


async def check_imports(payouts, exports, folder, *, needs_deployment):
    """Import each space into a new cluster, and then again, which must change nothing."""
    async with new_cluster(folder / "new") as live:
        for space, source in payouts.sources.items():
            said = await must(live, "space", "import", space, exports / space, "--with-alarms")
            assert ("deploy" in said) == needs_deployment
            if needs_deployment:
                await follow_remedy(live, said, space, source, folder)

            before = await timeline(live, space)
            assert "imported 0 documents" in await must(live, "space", "import", space, exports / space)
            assert await timeline(live, space) == before
        await payouts.check(live)


@releases_from(FIRST_WITH_ARCHIVES)
async def test_the_spaces_of_an_archive_are_forked_into_a_new_cluster(stored, tmp_path):
    payouts = stored.payouts
    async with restored_cluster(stored, tmp_path / "restored") as past, new_cluster(tmp_path / "new") as live:
        origin = ("--from", past.local.data_path(past.nodes[0]), "--without-alarms")
        for space, source in payouts.sources.items():
            said = await must(live, "space", "fork", space, space, *origin)
            assert ("deploy" not in said) == payouts.is_restampable
            if not payouts.is_restampable:
                await follow_remedy(live, said, space, source, tmp_path)

            before = await timeline(live, space)
            await must(live, "space", "fork", space, space, *origin)
            assert await timeline(live, space) == before
            for key in ("idle", "busy"):
                await check_copy(live, space, key, payouts.view(space))

        await must(live, "space", "restore", "plain", *origin, "--reason", "a wrong ban", "--force")
        await check_copy(live, "plain", "idle", payouts.view("plain"))


async def check_copy(live, space, key, view):
    async with live.client(principal=OWNER) as client:
        assert (await client.read(space, key)).value == view
    await check_current_rules(live, space, key)
    await check_replay(live, f"{space}/{key}")
