"""Tests that verdicts, links and scopes lose their effect within a second of a removal's acknowledgment, whatever delays it."""

from collections import Counter

import pytest

from cluster.foundation.session.operations import Kind
from cluster.node.core.clients import leases
from cluster.node.core.config import CoreConfig
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.shard.messages.leases import LeaseReply, LeaseRequest
from cluster.shard.scheduling.read_scheduler import VIEWS
from tests.node.core.roles.help_desk import ADMIN, AGENT, CUSTOMER, ORGS, TICKETS, HelpDesk, code_of, reason_of

pytestmark = pytest.mark.slow
BOUND_MS = 1_000
OTHER = "bo@acme"
PATIENT = CoreConfig(election_timeout_ms=1_500)
"""Nodes that detect a partition too late for the bound."""
SOURCE = """
from moot import Aggregate, Command, Document, Principal, Record, anyone, field, link, measure, on, read

class Organization(Document, space="orgs"):
    gate = anyone
    agents: dict[Principal, bool] = field.private()

    @read.policy(shared_with="tickets")
    def is_agent(self, who: Principal) -> bool:
        return who in self.agents

    @read.export
    def staff(self) -> list[Principal]:
        return list(self.agents)

    @on.message
    def employ(self, ctx: Command, agents: list[Principal], members: list[Principal]) -> None:
        self.agents.update({who: True for who in agents})

    @on.message
    def dismiss(self, ctx: Command, who: Principal) -> None:
        del self.agents[who]

class Row(Record):
    org: str
    said: str

class Ticket(Document, space="tickets"):
    org: str = field.public()
    said: str = field.public("")

    @on.construct
    def open(self, ctx: Command, org: str, text: str) -> None:
        self.org = org

    @on.alarm
    def say(self, ctx: Command, text: str) -> None:
        self.said = text

    @on.message
    def say_later(self, ctx: Command, text: str, after_ms: int) -> None:
        ctx.after(timedelta(milliseconds=after_ms), self.say, text)
""".replace("from moot", "from datetime import timedelta\nfrom moot")
GATE = """
    @read.gate
    def enter(self, who: Principal) -> bool:
        return who == Principal("cy", "acme") or {}
"""
GUARDS = {
    "verdict": '    is_agent = read.policy_of(Organization.is_agent, key="org")\n' + GATE.format("self.is_agent(who)"),
    "link": "    staff = link(Organization.staff, key=lambda self: self.org)\n" + GATE.format("who in self.staff.get([])"),
    "scope": """
    gate = anyone

    @read.export
    def row(self) -> Row:
        return Row(self.org, self.said)

class Rows(Aggregate, source=Ticket.row):
    gate = anyone
    team = measure.index("said", scope="org", allow=Organization.is_agent)
""",
}


class Desk(HelpDesk):
    """A help desk at which AGENT and OTHER watch the ticket, from its leader. That node has no replica of the organization."""

    def __init__(self, guard, core=PATIENT):
        super().__init__(SOURCE + GUARDS[guard], nodes=5, shards=3, registry=True, core=core)
        self.guard = guard
        self.employ(OTHER)
        self.lead(TICKETS, self.ticket, "n1")
        self.source = self.lead(ORGS, self.org, "n4")
        self.watches = {who: self.follow(who) for who in (AGENT, OTHER)}

    def lead(self, space, key, name):
        leader = self.world.leader(key, space)
        if leader.name != name:
            leader.core.replica_set.changes.transfer(self.world.shard_of(key, space), name, self.world.now_ms)
            self.world.run(1_500)
        assert self.world.leader(key, space).name == name
        return self.world.leader(key, space)

    def follow(self, who):
        if self.guard != "scope":
            return self.watch(who)
        watch = self.client.submit(Kind.WATCH, "", "Rows.team", {"where": {"org": self.org}}, space=TICKETS, principal=who)
        assert reason_of(self.client.reply_to(watch)) == ""
        return watch

    @property
    def source_replica(self):
        return self.source.core.replicas[self.world.shard_of(self.org, ORGS)]

    def say(self, text, after_ms=1):
        """Have an alarm change the ticket, because the link also guards the customer's messages."""
        assert reason_of(self.send(CUSTOMER, "say_later", text=text, after_ms=after_ms)) == ""

    def dismiss(self, node):
        self.world.client(node).result(Kind.SEND, self.org, "dismiss", {"who": AGENT}, space=ORGS, principal=ADMIN)

    def have_seen(self, text):
        self.world.run(300)
        return {who for who, watch in self.watches.items() if text in str(self.deltas(watch))}

    def count_items(self, duration_ms):
        """Return how many items of each type the Raft connections carry."""
        counts = Counter()
        send = self.world.send

        def count_and_send(sender, receiver, lane, frame):
            counts.update(map(type, frames.unpack_raft(frame) if lane is Lane.RAFT else ()))
            return send(sender, receiver, lane, frame)

        self.world.send = count_and_send
        self.world.run(duration_ms)
        del self.world.send
        return counts


def cut_one_way(desk):
    desk.world.cut.add(("n4", "n1"))
    desk.dismiss("n4")


def delay_deltas_but_not_heartbeats(desk):
    usual = desk.world.delay_ms
    desk.world.delay_ms = lambda *link: 2_500 if link == ("n4", "n1", Lane.RAFT) else usual(*link)
    desk.dismiss("n4")
    desk.world.delay_ms = usual


def depose_the_source_unawares(desk):
    desk.world.cut_off("n4", "n3", "n5")
    desk.world.cut_off("n1", "n3", "n5")
    for name in ("n3", "n5"):
        desk.world.nodes[name].core.network.on_disconnected("n4", True, desk.world.now_ms)
    desk.dismiss("n5")


def keep_the_source_busy(desk):
    desk.source_replica.fanout.reads.block((ORGS, desk.org))
    desk.dismiss("n4")


def heal(desk):
    desk.world.reconnect()
    desk.source_replica.fanout.reads.unblock((ORGS, desk.org))
    desk.source.core.replica_changed(desk.source_replica, desk.world.now_ms)
    desk.world.run(3_000)


@pytest.mark.parametrize("guard", GUARDS)
@pytest.mark.parametrize(
    "remove", [cut_one_way, delay_deltas_but_not_heartbeats, depose_the_source_unawares, keep_the_source_busy]
)
def test_a_removed_agent_sees_nothing_that_happens_a_second_after_the_acknowledgment(guard, remove):
    desk = Desk(guard)
    desk.say("before")
    assert desk.have_seen("before") == {AGENT, OTHER}

    alarm_ms = desk.world.now_ms + BOUND_MS + 400
    desk.say("after", after_ms=BOUND_MS + 400)
    remove(desk)
    assert desk.world.now_ms + BOUND_MS <= alarm_ms
    desk.world.run(alarm_ms - desk.world.now_ms)
    assert AGENT not in desk.have_seen("after")

    heal(desk)
    assert desk.have_seen("after") == {OTHER}
    assert desk.deltas(desk.watches[AGENT])[-1] == "PERMISSION_DENIED"


@pytest.mark.parametrize("guard", ["verdict", "scope"])
def test_only_the_verdicts_that_a_write_may_have_changed_expire(guard):
    desk = Desk(guard)
    keep_the_source_busy(desk)
    desk.world.run(2 * BOUND_MS)
    desk.say("after")
    assert desk.have_seen("after") == {OTHER}


def test_an_operation_waits_for_an_expired_verdict_and_then_fails_as_retryable():
    desk = Desk("verdict")
    keep_the_source_busy(desk)
    desk.world.run(BOUND_MS)
    assert desk.read(AGENT) == "UNAVAILABLE"

    desk = Desk("verdict")
    keep_the_source_busy(desk)
    desk.world.run(BOUND_MS)
    read = desk.submit(AGENT, Kind.READ)
    desk.world.run(200)
    heal(desk)
    assert reason_of(desk.client.reply_to(read)) == "PERMISSION_DENIED"


def test_the_lease_of_a_link_ends_while_its_document_has_yet_to_store_a_late_update():
    desk = Desk("link")
    keep_the_source_busy(desk)
    desk.world.run(BOUND_MS / 2)
    desk.replica.cache.unready.held = {(TICKETS, desk.ticket): None}
    desk.source_replica.fanout.reads.unblock((ORGS, desk.org))
    desk.source.core.replica_changed(desk.source_replica, desk.world.now_ms)
    desk.world.run(BOUND_MS / 2)
    assert not desk.replica.fanout.documents


@pytest.mark.parametrize("guard", GUARDS)
def test_a_deployment_extends_no_lease(guard):
    desk = Desk(guard)
    desk.say("after", after_ms=BOUND_MS + 100)
    keep_the_source_busy(desk)
    desk.world.run(BOUND_MS / 2)
    desk.client.deploy(TICKETS, code_of("Ticket", SOURCE + GUARDS[guard] + "# changed\n"))
    desk.world.run(BOUND_MS)
    assert AGENT not in desk.have_seen("after")

    heal(desk)
    assert desk.have_seen("after") == {OTHER}


@pytest.mark.parametrize("is_busy", [False, True])
def test_a_new_verdict_does_not_wait_behind_slow_views(is_busy):
    desk = Desk("verdict")
    org = (ORGS, desk.org)
    reads = desk.source_replica.fanout.reads
    reads.defer(org, lambda name, turn: False)
    reads._queue.suspend(reads._flow(org, VIEWS), "a long round of views")
    if is_busy:
        reads.block(org)
    read = desk.submit("new@acme", Kind.READ)
    desk.world.run(100)
    heal(desk)
    assert reason_of(desk.client.reply_to(read)) == "PERMISSION_DENIED"


def test_idle_verdicts_share_their_renewals_and_wake_no_shard():
    desk = Desk("verdict")
    desk.world.run(3_000)
    few = desk.count_items(2_000)
    for number in range(20):
        desk.read(f"stranger{number}@acme")
    desk.world.run(3_000)
    many = desk.count_items(2_000)
    assert set(many) == {LeaseRequest, LeaseReply}
    assert many.total() <= few.total() + 2
    assert desk.source_replica.raft.quiesced


def test_no_renewal_is_requested_or_needed_until_all_nodes_can_grant_one(monkeypatch):
    monkeypatch.setattr(leases, "LEASES_PROTOCOL_VERSION", leases.LEASES_PROTOCOL_VERSION + 1)
    desk = Desk("verdict")
    assert LeaseRequest not in desk.count_items(3 * BOUND_MS)
    assert len(desk.deltas(desk.watches[AGENT])) == 1


def test_a_slow_peer_extends_no_lease():
    desk = Desk("verdict", CoreConfig())
    peer = next(name for name, node in desk.world.nodes.items() if 1 not in node.core.replicas and name not in ("n1", "n4"))
    desk.world.delay_ms = lambda sender, receiver, lane: 1_000 * ({sender, receiver} == {"n1", peer})
    desk.world.run(12_000)
    assert desk.read(AGENT) != "UNAVAILABLE"
    keep_the_source_busy(desk)
    desk.world.run(BOUND_MS)
    assert desk.read(AGENT) == "UNAVAILABLE"


@pytest.mark.parametrize("guard", GUARDS)
@pytest.mark.parametrize(("round_trip_ms", "election_timeout_ms"), [(160, 1_000), (400, 2_400)])
def test_no_watch_pauses_if_the_election_timeout_has_six_round_trips(guard, round_trip_ms, election_timeout_ms):
    desk = Desk(guard, CoreConfig(election_timeout_ms=election_timeout_ms))
    desk.world.delay_ms = lambda *link: round_trip_ms / 2
    desk.world.run(2 * BOUND_MS)
    received = len(desk.deltas(desk.watches[AGENT]))
    notices = []
    desk.world.nodes["n1"].core.clients.streams.leases._tell = lambda *notice: notices.append(notice)
    desk.world.run(5 * BOUND_MS)
    assert (len(desk.deltas(desk.watches[AGENT])), notices) == (received, [])
    desk.say("after")
    desk.world.run(round_trip_ms)
    assert desk.have_seen("after") == {AGENT, OTHER}
