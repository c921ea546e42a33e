"""A simulated help desk, whose tickets use the policies of an organization in another shard."""

from __future__ import annotations

import json

from cluster.documents.deploy import bundle
from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId, ShardId
from cluster.replay.file import exported, stored_rows
from cluster.shard.model.entries import decode_row
from cluster.shard.model.link_freshness import GRACE_MS
from tests.node.core.alarm_cluster import authored

ORGS, TICKETS = "orgs", "tickets"
ADMIN, AGENT, CUSTOMER, STRANGER = "root@acme", "al@acme", "cy@acme", "sam@acme"
SOURCE = """
from moot import Command, Document, Principal, Refused, anyone, field, on, read

class NotAllowed(Refused):
    pass

class Organization(Document, space="orgs"):
    gate = anyone
    agents: list[Principal] = field.private()
    members: list[Principal] = field.private()

    @read.policy(shared_with="tickets")
    def is_agent(self, who: Principal) -> bool:
        return who in self.agents

    @read.policy(shared_with="tickets")
    def is_member(self, who: Principal) -> bool:
        return who in self.members

    @on.message
    def employ(self, ctx: Command, agents: list[Principal], members: list[Principal]) -> None:
        self.agents = agents
        self.members = members

class Ticket(Document, space="tickets"):
    is_member = read.policy_of(Organization.is_member, key="org")
    is_agent = read.policy_of(Organization.is_agent, key="org")

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who == self.customer or self.is_agent(who)

    org: str = field.public()
    customer: Principal = field.public()
    said: str = field.public("")
    notes: str = field.visible(is_agent, "")

    @on.construct
    def open(self, ctx: Command, org: str, text: str) -> None:
        self.org = org
        self.customer = ctx.sender
        if not self.is_member(ctx.sender):
            raise NotAllowed()
        self.say(ctx, text)

    @on.message
    def say(self, ctx: Command, text: str) -> None:
        self.said += text

    @on.message(allow=is_agent)
    def note(self, ctx: Command, text: str) -> None:
        self.notes += text
"""
"""`Ticket` comes last, so that a test can append members to it."""


def code_of(cls, source=SOURCE):
    """The encoded bundle of one class."""
    return bundle.from_source(source, entry=f"document:{cls}").encode()


def reason_of(answer):
    """Why an operation failed or a watch ended, or an empty string."""
    return "" if answer.failure is None else answer.failure.reason


class HelpDesk:
    """An organization in the last shard, and a ticket in the first that CUSTOMER has opened. AGENT works there."""

    def __init__(self, source=SOURCE, **options):
        self.world, self.client = authored(ORGS, code_of("Organization", source), **options)
        self.client.deploy(TICKETS, code_of("Ticket", source))
        keys = [f"k{number}" for number in range(60)]
        self.org = next(key for key in keys if self.world.shard_of(key, ORGS) == self.world.shards)
        self.ticket, *self.unused_keys = [key for key in keys if self.world.shard_of(key, TICKETS) == 1]
        self.client.result(Kind.CREATE, self.org, space=ORGS)
        self.employ(AGENT)
        assert reason_of(self.open(CUSTOMER, self.ticket)) == ""

    @classmethod
    def with_separate_replicas(cls, source=SOURCE):
        """A help desk that supports `lose_organization`."""
        return cls(source, nodes=5, shards=3, registry=True)

    def employ(self, *agents):
        """Replace the agents, and give the tickets time to learn of it."""
        self.client.result(
            Kind.SEND, self.org, "employ", {"agents": agents, "members": [CUSTOMER]}, space=ORGS, principal=ADMIN
        )
        self.world.run(50)

    def open(self, who, key):
        return self.client.insist(Kind.CREATE, key, "", {"org": self.org, "text": "Help"}, space=TICKETS, principal=who)

    def submit(self, who, kind, channel="", payload=None, **more):
        """Send an operation to the ticket, and return its ID."""
        return self.client.submit(kind, self.ticket, channel, payload, space=TICKETS, principal=who, **more)

    def send(self, who, channel, /, **parameters):
        """Send a message once, and return its reply."""
        return self.client.reply_to(self.submit(who, Kind.SEND, channel, parameters))

    def read(self, who, **more):
        """Read the ticket once, and return the view or the reason for the failure."""
        reply = self.client.reply_to(self.submit(who, Kind.READ, **more))
        return reason_of(reply) or json.loads(reply.payload)

    def watch(self, who):
        """Open a watch, and return its ID."""
        watch = self.submit(who, Kind.WATCH, index=-1)
        assert reason_of(self.client.reply_to(watch)) == ""
        return watch

    def deltas(self, watch):
        """What a watch has received: the body of each delta, or the reason for its end."""
        self.world.run(50)
        received = [each for each in self.client.deltas if each.watch == watch and (each.body or each.failure)]
        return [reason_of(each) or json.loads(each.body) for each in received]

    @property
    def replica(self):
        """The leader of the ticket's shard."""
        return self.world.leader(self.ticket, TICKETS).core.replicas[ShardId(1)]

    def history(self):
        """The ticket's history, as `moot doc log --export` writes it."""
        live = self.replica.cache.get(TICKETS, self.ticket)
        found = self.replica.stored.history.read(live.id, live.epoch, 1, live.index)
        rows = [row for first, _, body in found for row in stored_rows(live.epoch, first, decode_row(body))]
        stored = self.world.leader(self.ticket, TICKETS).core.code.bundles
        bundles = {row["code_hash"]: stored.get(bytes.fromhex(row["code_hash"])) for row in rows if row["code_hash"]}
        return exported(live.id, live.position, live.chain, rows, bundles, whole=True)

    def lose_organization(self):
        """Stop two replicas of the organization's shard, and none of the ticket's."""
        for name in ("n4", "n5"):
            self.world.nodes[NodeId(name)].crash()
        self.world.run(3_000 + GRACE_MS)
