"""Tests the changelog's upgrade steps on a secure cluster, with plain restarts, code with every kind of pin, and live users."""

from __future__ import annotations

import asyncio
import json
from contextlib import asynccontextmanager
from functools import partial

import grpc
import pytest

import cluster
from chaos.bench.pauses.workloads import PATIENT
from chaos.live.load import LEDGER, SPACE, Load
from chaos.live.processes import until
from cluster.shard.storage.engine import Family
from tests.upgrade.grown_cluster import REPORT
from tests.upgrade.mixed_cluster import same_record
from tests.upgrade.operated_cluster import KEY, OperatedCluster, operated_cluster
from tests.upgrade.payouts import APPROVER, AUDITOR, OWNER, SECRET, Payouts, check_replay, pin_of
from tests.upgrade.release import peer_releases
from tests.upgrade.searched_notes import is_indexed, word_of
from tests.upgrade.upgrade_users import DEPOT, DEPOT_KEY, DEVICE, LOCKERS, BulkLoader, TypedLockers, released_client

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.timeout(3_600)]

EARLIER = peer_releases()[-1].version
LOG_BYTES = 16 * 1024 * 1024
SLOW_ROUNDS = 25_000
"""Enough for many pauses of the slow handler."""
BANKS = "north", "south"
CUSTOMERS = 3
"""The number of small depots. Each has a word of its own, and all but the last are erased."""
POLL = """
from cluster import Document, Tally, anyone, field

class Poll(Document):
    gate = anyone
    topic: str = field.public("lunch")
    votes: Tally = field.private(add=anyone)
"""
"""Under the rules of 0.3, it has an exposure for which the current release suspends it."""


class PatientCluster(OperatedCluster):
    timeout_s = 240


async def test_plain_restarts_upgrade_and_roll_back_without_a_loss(tmp_path, monkeypatch):
    options = {"kind": PatientCluster, "log_bytes_max": LOG_BYTES}
    async with operated_cluster(EARLIER, tmp_path, monkeypatch, APPROVER, AUDITOR, **options) as live:
        payouts = await deploy_spaces(live)
        await end_privacy_bugs(live)
        async with Load(live, [KEY], clients=1, in_flight=1) as load, released_client(live, EARLIER, "antique", KEY) as earlier:
            users = Users(live, load, earlier)
            await users.switch("n1", "r1")
            lockers = await use_mixed_cluster(users, tmp_path)
            await users.switch("n2", "n3", "r2")
            await live.check(cluster.__version__)

            await users.switch("n1", "r1", "n2", "n3", "r2")
            await live.check(EARLIER)

            await users.switch("r2", "n3", "n2", "n1", "r1")
            await finish_upgrade(users, payouts)
            await open_doors(live, lockers)
            await users.catch_up_by_snapshot(leader="n2", follower="n3")
            await load.settle()
            assert await load.verify() > 0

        await users.verify()
        await payouts.check(live)
        await check_histories(live)
        await live.check(cluster.__version__)
        await check_erasures(live)


async def deploy_spaces(live):
    """Deploy all spaces on the earlier release, and create their documents."""
    await live.moot("access", "grant", OWNER, "operator", "--reason", "deploys")
    await live.moot("authority", "add", "devices", "--cluster")
    live.tokens[DEVICE] = (await live.moot("token", "create", DEVICE, "--ttl", "1d")).strip()
    payouts = Payouts(EARLIER, older_pin="0.5")
    await payouts.write(live)

    sources = {
        "report": REPORT,
        "depot": DEPOT,
        "lockers": pin_of(EARLIER) + LOCKERS.read_text(),
        "antique": pin_of("0.1") + LEDGER.read_text(),
        "leaky": pin_of("0.3") + payouts.first,
        "poll": pin_of("0.3") + POLL,
    }
    for space, source in sources.items():
        await live.deploy_source(space, source)

    async with live.client() as client:
        await client.create("poll", KEY)
        await client.create("leaky", KEY)
        await client.send("leaky", KEY, "pay", {"amount": 1, "pin": SECRET})
        for bank in BANKS:
            await client.create("lockers", bank, {"street": bank})
        for number in range(CUSTOMERS):
            await client.send("depot", str(number), "store", {"number": number, "text": word_of(number)})
    return payouts


async def end_privacy_bugs(live):
    """Take the first step before the upgrade, for the only space that needs it."""
    status = await live.moot("status")
    assert status.count("privacy bugs") == status.count("space poll has privacy bugs") == 1, status
    await live.deploy_source("poll", pin_of(EARLIER) + POLL)
    assert "privacy bugs" not in await live.moot("status")


class Users:
    """The callers that must be served throughout, and the operations that they live through."""

    def __init__(self, live, load, earlier):
        self.live = live
        self.load = load
        self.earlier = earlier
        self.loader = BulkLoader(live)
        self.slow_calls = 0

    @asynccontextmanager
    async def served(self):
        """Call the slow handler during the block. Afterward, wait until the writes and watches of both releases go on."""
        async with self.live.client(*self.live.local.servers, settings=PATIENT) as client:
            computed = client.send_nowait("report", KEY, "compute", {"number": self.slow_calls, "rounds": SLOW_ROUNDS})
            yield
            await computed
        self.slow_calls += 1
        await self.load.flows(1)
        await self.load.watches_advance()
        await self.earlier.advances()

    async def switch(self, *names):
        for name in names:
            async with self.served():
                await self.live.switch_plainly(self.load, name)

    async def erase(self, number):
        await self.live.moot("doc", "erase", f"depot/{number}", "--reason", "a request")

    async def catch_up_by_snapshot(self, leader, follower, erased=None):
        """Keep a follower down during an erasure, and a burst that exceeds the logs. Then let it lead."""
        live = self.live
        absent = live.local.find(follower)
        await live.lead(live.local.find(leader))
        async with self.served():
            await live.stop(absent)
            if erased is not None:
                await self.erase(erased)
            await self.loader.burst(LOG_BYTES * 3 // 2)
        sender = await live.leader_of("depot", DEPOT_KEY)
        before = await count_bulk_bytes(live, sender)

        async with self.served():
            await live.start(absent)
            await until(partial(same_record, live, "depot", DEPOT_KEY), f"{follower} has caught up", live.timeout_s)
            assert await count_bulk_bytes(live, sender) > before + LOG_BYTES // 4
            await live.lead(absent)
        await self.loader.verify()

    async def verify(self):
        await self.loader.verify()
        async with self.live.client() as client:
            assert (await client.read("report", KEY)).value["computed"] == list(range(self.slow_calls))
            entries = (await client.read("antique", KEY)).value["entries"]
            assert entries == list(range(max(len(entries), self.earlier.acknowledged + 1)))
            assert SECRET not in (await client.send("leaky", KEY, "describe")).value


async def count_bulk_bytes(live, node):
    return (await live.ask(node, "GetCounters")).metrics["moot_bulk_sent_bytes_total"]


async def use_mixed_cluster(users, folder):
    """While only n1 and r1 are upgraded, send snapshots both ways, and leave asks for devices, which must wait."""
    live = users.live
    await live.lead(live.nodes[0])
    async with live.client() as client:
        assert (await client.read("poll", KEY)).value == {"topic": "lunch"}
    await users.catch_up_by_snapshot(leader="n1", follower="n2", erased=0)
    await users.catch_up_by_snapshot(leader="n3", follower="n1", erased=1)

    proto = folder / "lockers.proto"
    await live.moot("space", "schema", "lockers", "--format", "proto", "--output", str(proto))
    lockers = TypedLockers(live, proto)
    for door, server in enumerate(live.local.servers):
        for bank in BANKS:
            await lockers.unlock(server, bank, door)
        with pytest.raises(grpc.aio.AioRpcError) as rejected:
            await lockers.open_door(server, BANKS[-1])
        if server.node_id in live.upgraded:
            assert "moot node finish-upgrade" in rejected.value.details()
        else:
            assert rejected.value.code() == grpc.StatusCode.UNIMPLEMENTED
    return lockers


async def finish_upgrade(users, payouts):
    """Finish the upgrade, which needs the authors of two spaces. Flow control between nodes begins during a burst."""
    live = users.live
    await live.wait_healthy()
    refused = json.loads(await live.moot("node", "finish-upgrade", "--json", code=4))["error"]["message"]
    assert all(word in refused for word in ("antique", "leaky", "--only-nodes")), refused

    async with users.served():
        finishing = asyncio.create_task(live.moot("node", "finish-upgrade", "--only-nodes"))
        while not finishing.done():
            await users.loader.burst(LOG_BYTES // 4)
        await finishing
    async with users.served():
        await live.deploy_source("antique", LEDGER.read_text())
        await live.deploy_source("leaky", payouts.first)
        await live.moot("node", "finish-upgrade")


async def open_doors(live, lockers):
    """One bank's device receives the asks from before the rollback, through each server, and none of the other bank."""
    for server in live.local.servers:
        await lockers.open_door(server, BANKS[-1])
    async with live.client() as client:
        doors = [sorted((await client.read("lockers", bank)).value["doors"]) for bank in BANKS]
    assert doors == [[], list(range(len(live.local.servers)))]


async def check_histories(live):
    documents = [(space, KEY) for space in (SPACE, "antique", "leaky", "poll", "report")]
    documents += [("depot", DEPOT_KEY), ("depot", str(CUSTOMERS - 1)), *(("lockers", bank) for bank in BANKS)]
    for space, key in documents:
        await until(partial(same_record, live, space, key), f"equal replicas of {space}/{key}")
        await check_replay(live, f"{space}/{key}")


async def check_erasures(live):
    """No node has an erased word, not even one that was down during the erasure. Only the Raft log may keep it for a day."""
    await asyncio.to_thread(live.local.stop_all)
    families = set(Family) - {Family.LOG}
    for node in live.nodes:
        store = live.local.data_path(node) / "store"
        assert [number for number in range(CUSTOMERS) if is_indexed(store, word_of(number), families)] == [CUSTOMERS - 1]
