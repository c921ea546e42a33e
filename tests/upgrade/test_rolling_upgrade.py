"""Tests for a rolling upgrade from an earlier release, its rollback and its finish, while clients use the cluster."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from functools import partial
from itertools import permutations
from pathlib import Path
from random import Random

import pytest

import cluster
from chaos.bench.search import seeding
from chaos.live.authored.network import Network
from chaos.live.load import LEDGER, Load
from chaos.live.processes import until
from chaos.plans.topology import Topology
from cluster.client import Client
from tests.end_to_end.clusters import run_moot, soon
from tests.upgrade.mixed_cluster import MixedCluster, none_halted, releases_of, same_record
from tests.upgrade.payouts import OWNER, Payouts, check_replay, must, timeline
from tests.upgrade.release import Release, peer_releases
from tests.upgrade.searched_notes import SearchedNotes, is_indexed, word_of

pytestmark = pytest.mark.slow

SHOWCASE = Path(__file__).with_name("showcase.py")
KEYS = ["first"]
DOCUMENTS = (("ledger", KEYS[0]), ("showcase", "vitrine"))
REMINDED_AFTER_MS = 700
"""So that alarms ring on other nodes, and other releases, than they were set on."""


async def remind(client: Client, key: str, promised: list[int]) -> None:
    """Set alarms for ever, one after the other."""
    while True:
        number = len(promised)
        await client.send("showcase", key, "remind", {"number": number, "after_ms": REMINDED_AFTER_MS})
        promised.append(number)
        await asyncio.sleep(0.1)


@pytest.mark.parametrize("release", peer_releases(), indirect=True, ids=lambda release: release.version)
def test_a_cluster_is_upgraded_and_rolled_back_under_load(
    tmp_path: Path, release: Release, code: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    live = MixedCluster(tmp_path / "cluster", shards=2)
    live.code, live.patch = code, monkeypatch
    live.link(live.nodes[0])
    run = [sys.executable, "-c", "import cluster; print(cluster.__file__)"]
    found = subprocess.run(run, cwd=live.local.directory(live.nodes[0]), capture_output=True, text=True, check=True).stdout
    assert Path(found.strip()).resolve().is_relative_to(code), "a node would not run the code of the release"
    asyncio.run(upgrade_and_return(live, code, release.version))


async def upgrade_and_return(live: MixedCluster, code: Path, earlier: str) -> None:
    """earlier: the release whose code is in `code`."""
    async with live:
        await live.deploy_as(earlier, "ledger", LEDGER, pinned=False)
        await live.deploy_as(earlier, "showcase", SHOWCASE)
        payouts = Payouts(earlier)
        await payouts.write(live)
        async with live.client(principal="ann@acme") as client, Load(live, KEYS, clients=2, in_flight=1) as load:
            notes = SearchedNotes(live, client)
            await live.deploy_as(earlier, seeding.SPACE, seeding.SOURCE)
            await notes.create()
            promised: list[int] = []
            reminding = asyncio.create_task(remind(client, "vitrine", promised))
            await live.restart_each(live.nodes, None, load)
            await check_replicas(live)
            await notes.change()
            await live.restart_each(live.nodes[:1], code, load)
            await notes.check()

            async def releases_are_shown() -> None:
                assert await releases_of(live) == [earlier, cluster.__version__, cluster.__version__]

            await soon(releases_are_shown)
            await try_to_deploy(live, payouts)
            await check_replicas(live, ("plain", "busy"))
            await live.restart_each(live.nodes[1:], code, load)
            assert (await client.read("plain", "idle")).value == payouts.view("plain")
            await check_replicas(live, ("plain", "idle"))
            assert not reminding.done(), reminding.exception()
            reminding.cancel()
            await load.settle()
            assert await load.verify() > 0
            await until(lambda: all_rung(client, len(promised)), "every alarm has rung")
            await erase_and_upgrade_again(live, notes)
        await finish_under_load(live)
        await payouts.check(live)
        await check_replicas(live)


async def try_to_deploy(live: MixedCluster, payouts: Payouts) -> None:
    """An upgraded node checks new code, but does not log it, because the older node could not run it."""
    source = live.local.folder / "payout.py"
    source.write_text(payouts.sources["plain"])
    before = await timeline(live, "plain")
    checked = await run_moot(live, "space", "deploy", "plain", str(source), "--check", at=live.nodes[-1])
    assert "differs" in checked.json, checked.out
    refused = await run_moot(live, "space", "deploy", "plain", str(source), at=live.nodes[-1])
    assert "finish-upgrade" in refused.json["error"]["message"]
    assert await timeline(live, "plain") == before
    async with live.client(principal=OWNER) as client:
        await client.send("plain", "busy", "describe")


async def finish_under_load(live: MixedCluster) -> None:
    """Finish the upgrade, which restamps the ledgers. The load fails if a write or a watch meets suspended code."""
    (before,) = await timeline(live, "ledger")
    async with Load(live, ["second"], clients=3, in_flight=2) as load:
        await must(live, "node", "finish-upgrade")
        await load.flows()
        await load.watches_advance()
        await load.settle()
        assert await load.verify() > 0

    for key in (*KEYS, "second"):
        async with live.client() as client:
            await client.read("ledger", key)
        await until(partial(same_record, live, "ledger", key), f"equal replicas of ledger/{key}")
        assert (await live.inspect(await live.leader_of("ledger", key), "ledger", key)).code_hash != before[0]
        await check_replay(live, f"ledger/{key}")


@pytest.mark.extended
@pytest.mark.parametrize("release", peer_releases(), indirect=True, ids=lambda release: release.version)
async def test_a_cluster_in_three_regions_is_upgraded_under_load(tmp_path, release, code, monkeypatch):
    """Nodes behave differently once they measure a long round trip, so old ones must cope with more than on loopback."""
    live = MixedCluster(tmp_path / "cluster", shards=2)
    live.code = code
    live.patch = monkeypatch
    async with Network(live.local, Random(1), Topology.parse("30,70,140")) as network, live:
        await live.deploy_as(release.version, "ledger", LEDGER)
        async with Load(live, KEYS, clients=3, in_flight=8) as load:
            for upgraded, node in enumerate(live.nodes):
                await until(partial(run_releases, live, [cluster.__version__] * upgraded, release.version), "the releases")
                await live.restart_each([node], None, load)
            await load.settle()
            assert await load.verify() > 0
        await until(partial(same_record, live, "ledger", KEYS[0]), "equal replicas")
        await check_nodes(live)
    assert all(network.carried[way] for way in permutations(live.pids, 2)), "every link was delayed"


async def run_releases(live, first, others):
    """Whether the first nodes run the releases in the list `first`, and the other nodes the release `others`."""
    return await releases_of(live) == first + [others] * (len(live.nodes) - len(first))


async def erase_and_upgrade_again(live: MixedCluster, notes: SearchedNotes) -> None:
    word = await notes.change()
    await asyncio.to_thread(live.local.stop_all)
    first, _, last = [live.local.data_path(node) / "store" for node in live.nodes]
    assert not is_indexed(first, word)
    assert not is_indexed(last, word)

    live.code = None
    live.start_all()
    await live.healthy()
    await notes.check()
    await live.stop(live.nodes[0])
    assert not is_indexed(first, word)
    assert is_indexed(first, word_of(0))
    live.local.start(live.nodes[0])
    await live.healthy()


async def all_rung(client: Client, promised: int) -> bool:
    """Whether each alarm has rung once. A command whose answer was never seen may have set one more."""
    rung = (await client.read("showcase", "vitrine")).value["rung"]
    assert len(rung) == len(set(rung)), "no alarm rings twice"
    return set(range(promised)) <= set(rung) <= set(range(promised + 1))


async def check_replicas(live: MixedCluster, *more: tuple[str, str]) -> None:
    """All replicas are equal, and no node has noticed anything wrong. more: documents beside the usual ones."""
    for space, key in (*DOCUMENTS, *more):
        await until(lambda space=space, key=key: same_record(live, space, key), f"equal replicas of {space}/{key}")  # type: ignore[misc]
    await check_nodes(live)


async def check_nodes(live: MixedCluster) -> None:
    """No node has halted a replica, found a divergence or logged an error."""
    await until(lambda: none_halted(live), "every replica takes part")
    for node in live.nodes:
        assert not (await live.ask(node, "ListDivergences")).divergences
        assert not live.errors(node)
