"""Tests for series of messages: the batcher decides the same with and without them, whatever the documents' states."""

import random
from types import SimpleNamespace

import pytest

from cluster.documents.canonical_json import SMALL_BYTES
from cluster.foundation.session.operations import Kind, Operation
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import CommandKind
from cluster.shard.model.link_freshness import Undecided
from cluster.shard.proposals.batching.builder import CommandBuilder
from cluster.shard.proposals.batching.series import Series
from cluster.shard.scheduling.clearances import Clearances, Wait
from tests.node.core.tally import TallyInstance, session_id
from tests.seeds import seeds
from tests.shard.parts import SHARD, STREAM, TALLY, Parts, deployed

KEYS = "abcdefgh"
USUAL = {"kind": Kind.SEND, "space": "tally", "principal": "alice@acme", "channel": "add", "payload": b'{"amount":1}'}
UNUSUAL = {
    "kind": [Kind.DELETE, Kind.CREATE, Kind.READ],
    "space": ["other", "system"],
    "key": ["never"],
    "principal": ["bob@acme", "eve@outside", "nobody", "document:tally/b@moot"],
    "channel": ["refuse", "nothing", "-delete"],
    "payload": [b"", b' {"amount": 2}', b"[", b"{}".ljust(SMALL_BYTES)],
    "session": [session_id(1), bytes(12), b"x"],
    "sequence": [-1, 1],
    "acked_through": [-1, 1],
    "epoch": [1],
}
STATES = ("deleted", "evicted", "frozen", "failed", "held", "offloading", "viewed", "job", "queued", "slow", "unchecked")


def prepare(chance):
    """Return a shard in which a few documents have a random obstacle, and its clearances."""
    parts, viewed, queued = Parts(), {}, {}
    parts.apply(*[parts.create(key) for key in KEYS])
    scheduler = parts.batcher._shared.scheduler
    clearances = Clearances(scheduler, SHARD, viewed.get, lambda name: None, lambda: [viewed])
    cost = scheduler.cost_of(("tally", CommandKind.SEND, "add"))
    if is_deployed := chance.random() < 0.3:
        deployed(parts, b"tally 2")
        scheduler.cost_of(("tally", CommandKind.UPGRADE, "")).window = 100
        for key in KEYS[2:]:
            parts.upgrade(key, b"tally 2")
    for key in KEYS[2 * is_deployed :]:
        parts.batcher.upgrades.code_of(parts.live(key))

    def check_order(operation):
        if operation.principal in queued.get((operation.space, operation.key), ()):
            raise Undecided

    parts.checks.remote_policies = SimpleNamespace(check_order=check_order)
    for key, state in zip(chance.sample(KEYS, 3), chance.sample(STATES, 3), strict=True):
        live = parts.live(key)
        match state:
            case "deleted":
                live.part()
            case "evicted":
                parts.save_all()
                parts.cache.evict(live)
            case "frozen":
                live.frozen = "!"
            case "failed":
                live.upgrade_failed = 2
            case "held":
                parts.cache.unready.hold(live.id, doubted=False)
            case "offloading":
                parts.cache.begin_offload([live.id])
            case "viewed":
                viewed[live.id] = Wait(live.id)
            case "job":
                clearances.note_queued(parts.command(CommandKind.ALARM, key), 0.0)
            case "queued":
                queued[live.id] = {"alice@acme"}
            case "slow":
                cost.record(key, "alice@acme", 0.0, 100.0)
            case "unchecked":
                live.code_revision = 0
    scheduler.shares.charge(0.0, chance.choice([0.5, 4.0]), {("tally", "alice@acme"): (1, 0)})
    cost.window = chance.choice([20, 1_000])
    cost.start(0.0)
    parts.batcher._commands_max = chance.choice([15, 512])
    return parts, clearances


def decide(seed):
    """Return all that the batcher makes of random operations."""
    chance = random.Random(seed)
    parts, clearances = prepare(chance)
    arrived, key = [], "a"
    for number in range(1, 50):
        if not arrived or chance.random() < 0.1:
            arrived.append(((STREAM[0], chance.randrange(3)), []))
        key = chance.choice([key, chance.choice(KEYS)])
        changes = {field: chance.choice(values) for field, values in UNUSUAL.items() if chance.random() < 0.03}
        arrived[-1][1].append(Operation(number, **USUAL | {"key": key} | changes))

    turn, grant = ReadyBuilder(), clearances.begin(0.0)
    made = parts.batcher.make_entries(arrived, 1, turn, clearances=clearances, may_be_long=chance.random() < 0.5)
    waiting = [(operation, wait.until_ms) for _, operation, wait in made.waiting]
    return made.entries, made.refused, made.left, waiting, turn.replies, list(grant.runs.values()), list(parts.cache.touched)


@pytest.mark.parametrize("seed", seeds(range(4)))
def test_a_series_changes_no_decision(seed, monkeypatch):
    cases = range(50 * seed, 50 * seed + 50)
    with_series = list(map(decide, cases))
    monkeypatch.setattr(Series, "extend", lambda *_: 0)
    assert list(map(decide, cases)) == with_series


@pytest.fixture
def parts():
    """A shard whose documents are known to need no upgrade."""
    parts = Parts()
    parts.apply(*[parts.create(key) for key in KEYS])
    parts.make_entries(*[parts.operation(Kind.SEND, key, "add") for key in KEYS])
    return parts


def list_general(parts, monkeypatch):
    """Send two messages to each document, each pair from its own sender. Return those that take the general path."""
    built, build = [], CommandBuilder.build
    monkeypatch.setattr(CommandBuilder, "build", lambda builder, each: built.append(each) or build(builder, each))
    arrived = [
        ((STREAM[0], number), [Operation(1, Kind.SEND, "tally", key, f"{key}@acme", channel) for channel in ("add", "refuse")])
        for number, key in enumerate(KEYS)
    ]
    ((_, _, commands),) = parts.batcher.make_entries(arrived, 1, ReadyBuilder()).entries
    assert [command.code_hash for command in commands] == [TALLY] * 2 * len(KEYS)
    return "".join(operation.key for operation in built)


def test_only_the_first_message_for_each_handler_takes_the_general_path(parts, monkeypatch):
    assert list_general(parts, monkeypatch) == "aa"


@pytest.mark.parametrize(
    ("field", "value"), [("frozen", "!"), ("upgrade_failed", 1), ("overdue_ms", 1), ("instance", None), ("code_revision", 0)]
)
def test_a_marked_document_takes_the_general_path(parts, monkeypatch, field, value):
    setattr(parts.live("c"), field, value)
    assert list_general(parts, monkeypatch).startswith("aac")


@pytest.mark.parametrize("feature", ["links", "remote_policies", "withdrawn"])
def test_each_document_of_a_class_with_checks_of_its_own_takes_the_general_path(parts, monkeypatch, feature):
    monkeypatch.setattr(CommandBuilder, "_check_document", lambda *_: {})
    if feature == "withdrawn":
        parts.metadata.standing = frozenset()
    else:
        monkeypatch.setattr(TallyInstance, feature, object())
    assert set(list_general(parts, monkeypatch)) == set(KEYS)


def test_a_series_of_another_stream_takes_no_message_of_a_stream_that_waits():
    parts, other = Parts(), (STREAM[0], STREAM[1] + 1)
    parts.apply(parts.create("a"))
    small, large = (Operation(1, Kind.SEND, "tally", "a", "eve@outside", "add", b"{}".ljust(size)) for size in (2, SMALL_BYTES))
    made = parts.batcher.make_entries([(STREAM, [small, large]), (other, [small, small]), (STREAM, [small])], 1, ReadyBuilder())
    assert (made.entries[0][1], made.left) == ([(STREAM, 1), (other, 1), (other, 1)], [(STREAM, [large, small])])
