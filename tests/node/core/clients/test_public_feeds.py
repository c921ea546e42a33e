"""Tests that a consumer without `feed` receives the documents of a public index and their removal, and no other key."""

from __future__ import annotations

import base64

import msgspec
import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.session.operations import Kind, Reply
from cluster.shard.reads import totals
from cluster.shard.system.program import JOIN_CHANNEL
from tests.node.core.alarm_cluster import authored
from tests.node.core.world import Client, World, failure_of

SOURCE = """
from cluster import Aggregate, Command, Document, Principal, Record, anyone, field, measure, on, read


class Entry(Record):
    title: str
    rank: int | None
    owner: Principal


class Diary(Document, on_missing="create"):
    gate = anyone
    entry: Entry | None = field.private(None)

    @on.message
    def put(self, ctx: Command, title: str, rank: int | None) -> None:
        self.entry = Entry(title, rank, ctx.sender) if title else None

    @on.delete
    def close(self, ctx: Command) -> bool:
        return True

    @read.export
    def published(self) -> Entry | None:
        return self.entry


class Diaries(Aggregate, source=Diary.published):
    gate = anyone
    mine = measure.index("title", of="owner")
    ranked = measure.index("rank")
"""
RESTRICTED = SOURCE.replace(
    "    gate = anyone\n    mine",
    "    @read.gate\n    def enter(self, who: Principal) -> bool:\n        return who.agent == 'search'\n\n    mine",
)


class Consumer:
    """A feed consumer without a role. It fails the test if any response has a key that starts with `secret`."""

    def __init__(self, world: World, principal: str = "search@acme") -> None:
        self.world, self.principal, self.after = world, principal, ""

    def ask(self) -> Reply:
        token = msgspec.json.encode(self.after)
        return self.world.client().insist(Kind.QUERY, "", "Diaries", token, space="diary", principal=self.principal)

    def changes(self) -> dict[str, str | None]:
        """The titles that have changed since the last call."""
        found, more = {}, True
        while more:
            reply = self.ask()
            assert reply.failure is None, reply.failure
            page = msgspec.json.decode(reply.payload)
            self.after, more = page["after"], page["more"]
            assert b"secret" not in reply.payload + base64.urlsafe_b64decode(f"{self.after}==")
            found |= {change["document"]: change["value"] and change["value"]["title"] for change in page["changes"]}
        return found


def secure(source: str = SOURCE) -> tuple[World, Consumer]:
    world, client = authored("diary", source, nodes=1, shards=1, registry=True)
    address = {"host": "localhost", "peer_port": 1, "gossip_port": 2, "client_port": 3}
    assert client.decide(JOIN_CHANNEL, node="n1", directory="01" * 16, key="01" * 32, **address).failure is None
    return world, Consumer(world)


def put(client: Client, key: str, title: str, rank: int | None = 1) -> None:
    client.result(Kind.SEND, key, "put", {"title": title, "rank": rank}, space="diary")


def delete(client: Client, key: str) -> None:
    client.result(Kind.DELETE, key, space="diary")


def hide(client: Client, suffix: str) -> None:
    """Use documents in every way that gives them no row in the public index."""
    put(client, f"secret-none-{suffix}", "")
    put(client, f"secret-personal-{suffix}", "secret", None)
    put(client, f"secret-deleted-{suffix}", "secret", None)
    delete(client, f"secret-deleted-{suffix}")


def restart(world: World) -> None:
    world.restart_all()
    world.run_until(world.settled)


def idle(world: World) -> None:
    world.run(2_000 * totals.FORGOTTEN_AFTER)


def redeploy(world: World) -> None:
    world.client().deploy("diary", from_source(f"{SOURCE}CHANGED = 1\n").encode())


def add_comment(world: World) -> None:
    world.client().deploy("diary", from_source(f"{SOURCE}# changed\n").encode())


REMOVALS = {
    "deleted": lambda client: delete(client, "a"),
    "exports nothing": lambda client: put(client, "a", ""),
    "only in the personal index": lambda client: put(client, "a", "secret", None),
}


@pytest.mark.parametrize("interrupt", [lambda world: None, idle, redeploy, add_comment])
@pytest.mark.parametrize("removal", REMOVALS)
def test_rows_and_their_removal_are_delivered(removal: str, interrupt) -> None:
    world, consumer = secure()
    client = world.client()
    put(client, "a", "A")
    hide(client, "before")
    assert consumer.changes() == {"a": "A"}
    interrupt(world)
    REMOVALS[removal](client)
    hide(client, "after")
    put(client, "b", "B")
    assert consumer.changes() == {"a": None, "b": "B"}


def test_a_token_outlives_its_leader_if_nothing_has_left_the_index() -> None:
    world, consumer = secure()
    put(world.client(), "a", "A")
    consumer.changes()
    hide(world.client(), "before")
    assert consumer.changes() == {}
    put(world.client(), "b", "B")
    restart(world)
    assert consumer.changes() == {"b": "B"}
    delete(world.client(), "a")
    assert consumer.changes() == {"a": None}


@pytest.mark.parametrize("removal", REMOVALS)
def test_a_removal_that_a_new_leader_cannot_name_rejects_the_token(removal: str) -> None:
    world, consumer = secure()
    put(world.client(), "a", "A")
    put(world.client(), "b", "B")
    consumer.changes()
    REMOVALS[removal](world.client())
    restart(world)
    assert failure_of(consumer.ask()).reason == "HISTORY_TRIMMED"
    consumer.after = ""
    assert [consumer.changes(), consumer.changes()] == [{"b": "B"}, {}]


@pytest.mark.parametrize("restarts", [False, True])
def test_rows_that_a_deployment_removes_are_not_lost_silently(restarts: bool) -> None:
    world, consumer = secure(f'{SOURCE}    titles = measure.index("title")\n')
    put(world.client(), "a", "A", None)
    assert consumer.changes() == {"a": "A"}
    world.client().deploy("diary", from_source(SOURCE).encode(), plan={"keys": ["nobody"]})
    if restarts:
        restart(world)
        assert failure_of(consumer.ask()).reason == "HISTORY_TRIMMED"
    else:
        assert consumer.changes() == {"a": None}


def test_an_opened_gate_reveals_no_key_that_only_the_old_gate_showed() -> None:
    world, consumer = secure(RESTRICTED)
    put(world.client(), "a", "A")
    assert consumer.changes() == {"a": "A"}
    world.client().deploy("diary", from_source(SOURCE).encode(), plan={"keys": ["nobody"]})
    assert Consumer(world, "mallory@acme").changes() == {}


def test_personal_indexes_alone_allow_no_feed() -> None:
    _, consumer = secure(SOURCE.replace('    ranked = measure.index("rank")\n', ""))
    assert failure_of(consumer.ask()).details["by"] == "feed"


GRANTS = {
    "listing": SOURCE.replace("    entry:", "    listing = anyone\n    entry:"),
    "anyone": SOURCE + "    feed = anyone\n",
    "policy": SOURCE + "    @read.feed\n    def indexer(self, who: Principal) -> bool: return who.agent == 'search'\n",
    "failing": SOURCE + "    @read.feed\n    def indexer(self, who: Principal) -> bool: return 1 // 0 == 0\n",
    "gated": RESTRICTED + "    feed = anyone\n",
}


@pytest.mark.parametrize(
    ("grant", "followers"),
    [("listing", []), ("anyone", ["search", "eve"]), ("policy", ["search"]), ("failing", []), ("gated", ["search"])],
)
def test_only_the_feed_policy_grants_the_full_feed(grant: str, followers: list[str]) -> None:
    world, _ = secure(GRANTS[grant])
    put(world.client(), "diary", "my diagnosis", None)
    assert [who for who in ("search", "eve") if b"diagnosis" in Consumer(world, f"{who}@acme").ask().payload] == followers
