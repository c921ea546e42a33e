"""Tests that restores and forks report or restore alarms, forget accepted claims, and revive no expired role."""

import json
from contextlib import nullcontext
from dataclasses import asdict
from functools import partial

import msgspec
import pytest

from chaos.sim.admin_calls import call_admin
from cluster.documents.deploy.bundle import FORMAT, from_source
from cluster.documents.execution.copied_state import LATE_MS_MAX, alarms_in
from cluster.errors import FileGone, InvalidPatch, InvalidRequest
from cluster.foundation.session.claims import IDENTIFY_CHANNEL, encode_claims
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId
from cluster.replay.verify import replay
from cluster.simulate.node import SimulatedNode
from cluster.tools.transfer import overdue_alarms
from cluster.tools.transfer.calls import Consents
from cluster.tools.transfer.restoring import Restorer, current_snapshot
from tests.stored_bundles import lift_suspension, stored

TIMER = """
from datetime import timedelta
from moot import Command, Document, Identity, Principal, anyone, field, on

class Timer(Document, on_missing="create"):
    gate = anyone
    rung: list[str] = field.public()

    @on.message
    def set(self, ctx: Command, word: str, ms: int) -> None:
        ctx.after(timedelta(milliseconds=ms), self.ring, word)

    @on.message
    def repeat(self, ctx: Command, word: str, ms: int) -> None:
        ctx.every(timedelta(milliseconds=ms), self.ring, word)

    @on.message
    def nap(self, ctx: Command, word: str, ms: int) -> None:
        ctx.start(self.sleep, word, ms)

    async def sleep(self, ctx: Command, word: str, ms: int) -> None:
        await ctx.sleep(timedelta(milliseconds=ms))
        self.rung.append(word)

    @on.alarm
    def ring(self, ctx: Command, word: str) -> None:
        assert word != "bug"
        self.rung.append(word)
"""
ROLES = """
    leads: dict[Principal, str] = field.public()
    runs: int = field.public(0)

    @on.identify
    def identified(self, ctx: Command, user: Identity) -> None:
        self.runs += 1
        self.demote(ctx, ctx.sender)
        if user.groups:
            self.leads[ctx.sender] = ctx.at(user.expires, self.demote, ctx.sender)

    @on.alarm
    def demote(self, ctx: Command, who: Principal) -> None:
        if who in self.leads:
            ctx.cancel(self.leads.pop(who))
"""
A, B = DocumentId("s", "a"), DocumentId("s", "b")
ANN = "ann@acme"
MINUTE_MS = 60_000
each_target = pytest.mark.parametrize("target", [A, B], ids=["restore", "fork"])


class Cluster:
    """One node in memory, with the space `s`."""

    def __init__(self, source):
        self.node = SimulatedNode(1, 1_000_000, None)
        self.deploy(source)
        self.admin = partial(call_admin, self.node.core, self.ask, None)

    def deploy(self, source, format=FORMAT):
        self.node.deploy("s", stored(from_source(source), format).encode())

    async def ask(self, operation, timeout_ms=0):
        replies = []
        self.node.submit(self.node.open_stream(replies.extend), [operation], [])
        self.node.run()
        return replies[0]

    async def send(self, channel, target=A, **arguments):
        reply = await self.ask(Operation(1, Kind.SEND, *target, ANN, channel, json.dumps(arguments).encode()))
        assert reply.failure is None

    async def identify(self, *groups, issued_ms=0):
        claims = encode_claims("", groups, issued_ms, 1_000_000 + 10 * MINUTE_MS)
        assert (await self.ask(Operation(1, Kind.SEND, *A, ANN, IDENTIFY_CHANNEL, claims))).failure is None

    async def view(self, target=A):
        return json.loads((await self.ask(Operation(1, Kind.READ, *target, ANN))).payload)

    async def snapshot(self, target=A):
        return await current_snapshot(self.admin, target)

    async def put_back(self, target, snapshot, *, behind_ms=0, **options):
        restorer = Restorer(self.admin, "test", wall_s=lambda: (self.node.now_ms - behind_ms) / 1000, **options)
        return await restorer.put_back(target, snapshot)

    def wait(self, duration_ms):
        until_ms = self.node.now_ms + duration_ms
        while self.node.now_ms < until_ms:
            self.node.pass_time(until_ms)
            self.node.run()

    def replays(self, target):
        return replay(self.node.history(target)).equal


@pytest.fixture
def timer():
    return Cluster(TIMER)


@pytest.fixture
async def team():
    team = Cluster(TIMER + ROLES)
    await team.send("nap", word="begun", ms=0)
    return team


@pytest.mark.parametrize(("target", "left"), [(A, 1), (B, 3)], ids=["restore", "fork"])
async def test_the_alarms_that_are_left_behind_are_counted(timer, target, left):
    await timer.send("set", word="soon", ms=1_000)
    await timer.send("set", word="late", ms=MINUTE_MS)
    await timer.send("repeat", word="tick", ms=1_500)
    await timer.send("nap", word="flow", ms=1_000)
    snapshot = await timer.snapshot()
    timer.wait(2_000)
    pending = alarms_in((await timer.snapshot()).state)

    assert (await timer.put_back(target, snapshot, without_alarms=True)).alarms_left == left
    assert alarms_in((await timer.snapshot(target)).state) == (pending if target == A else {})


@pytest.mark.parametrize(("target", "own"), [(A, ["later flow"]), (B, [])], ids=["restore", "fork"])
async def test_restored_alarms_replace_all_but_those_of_flows(timer, target, own):
    await timer.send("set", word="overdue", ms=1_000)
    await timer.send("set", word="pending", ms=5_000)
    await timer.send("nap", word="earlier flow", ms=1_000)
    snapshot = await timer.snapshot()
    timer.wait(2_000)
    await timer.send("set", word="later", ms=1_000)
    await timer.send("nap", word="later flow", ms=9_000)

    consents = Consents()
    assert (await timer.put_back(target, snapshot, with_alarms=True, dry_run=True, consents=consents)).alarms_left == 0
    assert "a flow at sleep.sleep" in consents.wanted[str(target)].effects[0].text
    consents.accept([str(target)])
    await timer.put_back(target, snapshot, with_alarms=True, consents=consents)
    timer.wait(MINUTE_MS)
    assert (await timer.view(target))["rung"] == ["overdue", "pending", *own]
    assert timer.replays(target)


async def test_a_state_that_differs_only_in_its_alarms_is_restored(timer):
    await timer.send("nap", word="flow", ms=2 * MINUTE_MS)
    snapshot = await timer.snapshot()
    await timer.send("set", word="later", ms=1_000)
    outcomes = [(await timer.put_back(A, snapshot, with_alarms=True)).outcome for _ in range(2)]
    timer.wait(MINUTE_MS)
    assert (outcomes, await timer.view()) == (["restored", "unchanged"], {"rung": []})


@pytest.mark.parametrize(("with_alarms", "outcome", "kept"), [(False, "unchanged", 2), (True, "restored", 1)])
async def test_restored_alarms_replace_only_the_failures_that_followed_the_state(timer, with_alarms, outcome, kept):
    await timer.send("set", word="bug", ms=1_000)
    timer.wait(2_000)
    snapshot = await timer.snapshot()
    await timer.send("set", word="bug", ms=1_000)
    timer.wait(2_000)
    failed = (await timer.snapshot()).failed.kept

    outcomes = [(await timer.put_back(A, snapshot, with_alarms=with_alarms)).outcome for _ in range(2)]
    assert (outcomes, (await timer.snapshot()).failed.kept) == ([outcome, "unchanged"], failed[:kept])
    assert timer.replays(A)


async def test_the_alarms_of_another_document_replace_all_failed_ones_and_a_fork_counts_those_it_lacks(timer):
    await timer.send("set", word="bug", ms=1_000)
    timer.wait(2_000)
    assert (await timer.put_back(B, await timer.snapshot())).failures_left == 1
    await timer.put_back(A, await timer.snapshot(B), with_alarms=True)
    assert not (await timer.snapshot()).failed


async def test_an_alarm_is_not_restored_under_an_id_that_the_document_may_generate(timer):
    await timer.send("set", B, word="own", ms=MINUTE_MS)
    for _ in range(3):
        await timer.send("set", word="other", ms=MINUTE_MS)
    before = await timer.snapshot(B)
    with pytest.raises(InvalidPatch, match=r"cannot restore the alarm #4\.1"):
        await timer.put_back(B, await timer.snapshot(), with_alarms=True)
    assert await timer.snapshot(B) == before
    timer.wait(2 * MINUTE_MS)
    assert await timer.view(B) == {"rung": ["own"]}


async def test_an_alarm_is_not_restored_without_its_handler(timer):
    await timer.send("set", word="gone", ms=1_000)
    snapshot = await timer.snapshot()
    timer.wait(2_000)
    timer.deploy(TIMER.replace("ring", "chime"))
    await timer.view()
    with pytest.raises(InvalidRequest, match="lacks the handlers of the state's alarms: ring"):
        await timer.put_back(A, snapshot, with_alarms=True)
    assert (await timer.put_back(A, snapshot, without_alarms=True)).alarms_left == 1


@each_target
@pytest.mark.parametrize("change", [{"due": -1}, {"due": "soon"}, {"every": 1}, {"arguments": b"["}])
async def test_an_invalid_alarm_is_rejected(timer, target, change):
    await timer.send("set", word="any", ms=1_000)
    snapshot = await timer.snapshot()
    fields = msgspec.msgpack.decode(snapshot.state)
    next(iter(fields["-alarms"].values())).update(change)
    with pytest.raises(InvalidRequest, match="invalid document state"):
        await timer.put_back(target, snapshot._replace(state=msgspec.msgpack.encode(fields)), with_alarms=True)


@each_target
@pytest.mark.parametrize("is_redeployed", [False, True])
async def test_an_expired_role_is_never_revived(team, target, is_redeployed):
    await team.identify("leads")
    snapshot = await team.snapshot()
    team.wait(20 * MINUTE_MS)
    await team.send("nap", word="damage", ms=0)
    if is_redeployed:
        team.deploy(TIMER + ROLES + "# changed\n")

    with pytest.raises(InvalidRequest, match="add --with-alarms"):
        await team.put_back(target, snapshot)
    with pytest.raises(InvalidRequest, match="is overdue"):
        await team.put_back(target, snapshot, with_alarms=True, behind_ms=10 * MINUTE_MS + LATE_MS_MAX)
    result = await team.put_back(target, snapshot, with_alarms=True)

    team.wait(MINUTE_MS)
    assert (await team.snapshot(target)).position == result.position, "no alarm ran after the command"
    assert await team.view(target) == {"rung": ["begun"], "leads": {}, "runs": 1}
    assert team.replays(target)


@each_target
async def test_alarms_that_end_no_role_can_be_left_behind(team, target):
    await team.send("set", word="digest", ms=MINUTE_MS)
    snapshot = await team.snapshot()
    await team.identify()
    with pytest.raises(InvalidRequest, match="--without-alarms"):
        await team.put_back(target, snapshot)

    result = await team.put_back(target, snapshot, without_alarms=True)
    assert result.alarms_left == (target == B)
    assert (await team.view(target))["runs"] == 0
    assert alarms_in((await team.snapshot(target)).state) == (alarms_in(snapshot.state) if target == A else {})
    assert team.replays(target)


@pytest.mark.parametrize(("method", "target"), [("ForkDocument", B), ("RestoreDocument", B), ("RestoreDocument", A)])
async def test_a_request_can_leave_the_alarms_behind(team, method, target):
    await team.send("set", word="digest", ms=MINUTE_MS)
    snapshot = await team.snapshot()
    team.wait(2 * MINUTE_MS)
    request = {"document": target._asdict(), "code_hash": snapshot.code_hash, "state": snapshot.state}
    request |= {"source": str(A), "position": asdict(snapshot.position)}
    if method == "RestoreDocument":
        request |= {"create": target == B, "reason": "test", "idempotency_key": bytes(16)}
        with pytest.raises(InvalidRequest, match="mutually exclusive"):
            await team.admin(method, with_alarms=True, without_alarms=True, **request)
    with pytest.raises(InvalidRequest, match="`without_alarms`"):
        await team.admin(method, **request)

    await team.admin(method, without_alarms=True, **request)
    team.wait(2 * MINUTE_MS)
    assert (await team.view(target))["rung"] == ["begun"]


@each_target
async def test_a_restored_role_ends_with_its_token(team, target):
    await team.identify("leads")
    snapshot = await team.snapshot()
    await team.identify(issued_ms=1)
    await team.put_back(target, snapshot, with_alarms=True)
    assert ANN in (await team.view(target))["leads"]
    team.wait(10 * MINUTE_MS)
    assert not (await team.view(target))["leads"]


@each_target
async def test_a_state_is_rejected_if_an_overdue_alarm_fails(team, target):
    await team.send("set", word="bug", ms=1_000)
    snapshot = await team.snapshot()
    team.wait(2_000)
    with pytest.raises(InvalidRequest, match=r"(?s)may leave expired access.*AssertionError"):
        await team.put_back(target, snapshot, with_alarms=True)


@pytest.mark.parametrize("tool", ["restore", "patch", "erasure", "deployment", "deployment in format 7"])
async def test_a_token_is_accepted_again_after_its_claims_are_forgotten(team, tool, monkeypatch):
    lift_suspension(monkeypatch)
    snapshot = await team.snapshot()
    await team.identify()
    order = {"document": A._asdict(), "reason": "test"}
    if tool == "restore":
        await team.put_back(A, snapshot)
    elif tool == "patch":
        await team.admin("RepairDocument", patch=b'[{"op": "replace", "path": "/runs", "value": 0}]', **order)
    elif tool == "erasure":
        team.node.operator(Kind.ERASE, A, ANN, {"reason": "test", "history": True})
    else:
        team.deploy(TIMER + ROLES + "# changed\n", 7 if "format 7" in tool else FORMAT)

    before = (await team.view())["runs"]
    for _ in range(2):
        await team.identify()
    assert (await team.view())["runs"] - before == ("format 7" not in tool)
    assert tool == "erasure" or team.replays(A)


async def test_a_state_is_rejected_if_it_has_too_many_overdue_alarms(team, monkeypatch):
    monkeypatch.setattr(overdue_alarms, "FIRINGS_MAX", 1)
    for word in ("one", "two"):
        await team.send("set", word=word, ms=1_000)
    snapshot = await team.snapshot()
    team.wait(2_000)
    with pytest.raises(InvalidRequest, match="still overdue after 1 firings"):
        await team.put_back(A, snapshot, with_alarms=True)


async def test_a_state_is_rejected_if_an_overdue_alarm_deletes_the_document():
    team = Cluster(TIMER.replace('assert word != "bug"', "ctx.delete()") + ROLES)
    await team.send("set", word="end", ms=1_000)
    snapshot = await team.snapshot()
    team.wait(2_000)
    with pytest.raises(InvalidRequest, match="an overdue alarm of that state deletes s/b"):
        await team.put_back(B, snapshot, with_alarms=True)


async def test_an_overdue_alarm_runs_at_the_next_position_and_so_generates_unused_ids():
    team = Cluster(
        TIMER.replace("self.rung.append(word)", "self.rung.append(ctx.after(timedelta(days=1), self.ring, word))") + ROLES
    )
    await team.send("set", word="any", ms=1_000)
    snapshot = await team.snapshot()
    team.wait(2_000)
    await team.put_back(B, snapshot, with_alarms=True)
    (id,) = (await team.view(A))["rung"]
    assert (await team.view(B))["rung"] == [id]


async def test_a_state_of_earlier_code_is_restored_under_the_current_names_of_its_fields(timer):
    await timer.send("nap", word="kept", ms=0)
    timer.wait(1)
    snapshot = await timer.snapshot()
    renamed = TIMER.replace("rung", "heard").replace("field.public()", 'field.public(was="rung")')
    timer.deploy(renamed.replace('"create"', '"create", version=2'))
    renamed = TIMER.replace("rung", "noted").replace("field.public()", 'field.public(was="heard")')
    timer.deploy(renamed.replace('"create"', '"create", version=3'))
    await timer.send("nap", word="damage", ms=0)
    timer.wait(1)
    await timer.put_back(A, snapshot)
    assert await timer.view() == {"noted": ["kept"]}


async def test_a_document_with_withdrawn_code_is_restored_in_the_code_that_it_returns_to(timer):
    await timer.send("nap", word="kept", ms=0)
    timer.wait(1)
    snapshot = await timer.snapshot()
    timer.deploy(
        TIMER.replace('"create"', '"create", version=2')
        .replace("    rung: list[str] = field.public()\n", "")
        .replace("self.rung.append(word)", "pass")
    )
    await timer.view()
    timer.node.roll_back("s")
    await timer.put_back(A, snapshot)
    assert await timer.view() == {"rung": ["kept"]}


@pytest.mark.parametrize("error", [FileGone("a file is lost"), InvalidRequest("no")], ids=["file", "other"])
async def test_a_lost_file_of_the_current_state_does_not_prevent_its_replacement(timer, error):
    async def failing_admin(method, **fields):
        if fields.get("dry_run"):
            raise error
        return await timer.admin(method, **fields)

    await timer.send("set", word="damage", ms=1)
    snapshot = await timer.snapshot()
    timer.deploy(TIMER + "# changed\n")
    timer.wait(2)
    with nullcontext() if isinstance(error, FileGone) else pytest.raises(InvalidRequest, match="no"):
        await Restorer(failing_admin, "test", without_alarms=True).put_back(A, snapshot)
    assert await timer.view() == {"rung": [] if isinstance(error, FileGone) else ["damage"]}
