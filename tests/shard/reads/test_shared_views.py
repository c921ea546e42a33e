"""Tests for views shared by viewers with equal visibility, even if a policy reads different fields for each.

A viewer that loses access to a field gets no more updates for it, and one that gains access receives it.
"""

from __future__ import annotations

import json
from functools import cache
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Code, Invocation
from cluster.documents.state import apply_patch
from cluster.foundation.session.operations import Delta
from cluster.ids import DocumentId, NodeId, Principal, ShardId
from cluster.shard.messages.ready import ReadyBuilder, StreamKey
from cluster.shard.model.document import LiveDocument
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.viewers import WatchGroupLimits

pytestmark = pytest.mark.slow

SOURCE = """
from cluster import Command, Document, OrderedSet, Principal, Record, Table, Text, anyone, field, latest, on, read

class Note(Record):
    text: str
    draft: str = field.private("")

class Club(Document):
    gate = anyone
    owner: Principal = field.private()
    open: bool = field.private(False)
    members: OrderedSet[Principal] = field.private()
    guests: OrderedSet[Principal] = field.private()

    @read.policy
    def may_see(self, who: Principal) -> bool:
        return who == self.owner or who in self.members or self.open

    @read.policy
    def may_enter(self, who: Principal) -> bool:
        return who in self.guests or who in self.members or who == self.owner

    secret: str = field.visible(may_see, "")
    diary: Text = field.visible(may_enter, "")
    pages: Table[Note] = field.visible(may_see)
    newest: Table[Note] = field.visible(may_enter, window=latest(2))
    last: Note | None = field.visible(may_see, None)
    count: int = field.public(0)

    @on.construct
    def found(self, ctx: Command) -> None:
        self.owner = ctx.sender

    @on.message
    def give(self, ctx: Command, to: Principal) -> None:
        self.owner = to

    @on.message
    def lock(self, ctx: Command) -> None:
        self.open = not self.open

    @on.message
    def invite(self, ctx: Command, who: Principal) -> None:
        self.members ^= OrderedSet([who])

    @on.message
    def greet(self, ctx: Command, who: Principal) -> None:
        self.guests ^= OrderedSet([who])

    @on.message
    def tell(self, ctx: Command, text: str) -> None:
        self.secret = text
        self.diary.append(text)
        self.last = Note(text, text)
        for notes in (self.pages, self.newest):
            notes.put(Note(text))
            notes.latest(2)[0].text += text

    @on.message
    def tear(self, ctx: Command) -> None:
        self.secret = ""
        self.diary.splice(0, len(self.diary), "")
        for notes in (self.pages, self.newest):
            notes.clear()

    @on.message
    def tick(self, ctx: Command) -> None:
        self.count += 1
"""
PEOPLE = ("ann@x", "bob@x", "cat@x", "dan@x")
MARK = "\N{WHITE MEDIUM STAR}"
SMALL = WatchGroupLimits(viewers_min=2, joining_bytes=1_000, credit_bytes=1 << 30)
who = st.sampled_from(PEOPLE)
commands = st.one_of(
    st.tuples(st.just("give"), st.fixed_dictionaries({"to": who})),
    st.tuples(st.sampled_from(("invite", "greet")), st.fixed_dictionaries({"who": who})),
    st.tuples(st.just("tell"), st.just({"text": ""})),
    st.tuples(st.sampled_from(("lock", "tear", "tick")), st.just({})),
)
watches = st.tuples(st.just("watch"), st.fixed_dictionaries({"number": st.integers(0, 7), "slow": st.booleans()}))


@cache
def compiled() -> DocumentProgram:
    """Not compiled by workers that only collect this test."""
    return BundleLoader().load(bundle.from_source(SOURCE).encode())


class Watched:
    """A document, and up to eight viewers at two nodes, each with a stream of its own.

    twin: a copy that nobody watches. It tells who may see what, and the document itself is asked nothing more than usual.
    may_know: everything that somebody could have seen so far.
    """

    def __init__(self) -> None:
        self.program = compiled()
        self.live = LiveDocument(DocumentId("club", "one"))
        self.live.program, self.live.instance, self.live.epoch = self.program, self.program.new(self.live.id), 1
        self.twin = self.program.new(self.live.id)
        self.may_know = dict.fromkeys(PEOPLE, "")
        self.fanout = Fanout(shard=ShardId(7), watch_group_limits=SMALL)
        self.views: dict[StreamKey, Any] = {}
        self.watch_groups: dict[StreamKey, int] = {}
        self.run("", {})

    def run(self, channel: str, arguments: dict[str, Any]) -> None:
        live = self.live
        assert live.instance is not None
        live.index += 1
        payload = self.program.check(channel, json.dumps(arguments).encode())
        invocation = Invocation(channel, payload, Principal.parse(PEOPLE[0]), 0, bytes(32), live.index)
        outcome = live.instance.run(invocation)
        assert outcome.code is self.twin.run(invocation).code is Code.OK, outcome
        live.push_change(outcome, 1 << 20)
        self.fanout.note_change(live)
        for name in PEOPLE:
            self.may_know[name] += self.twin.view(Principal.parse(name)).decode()

    def watch(self, number: int, slow: bool) -> None:
        """Open a watch, perhaps again. slow: after its first view it gets nothing until it grants more."""
        stream, turn = (NodeId(f"n{number % 2}"), number + 1), ReadyBuilder()
        self.views.pop(stream, None)
        self.watch_groups.pop(stream, None)
        self.fanout.open(self.live, stream, 1, self.viewer(stream), None, 1 if slow else 1 << 30, turn)
        self.take(turn)

    def viewer(self, stream: StreamKey) -> Principal:
        return Principal.parse(PEOPLE[(stream[1] - 1) % len(PEOPLE)])

    def serve(self) -> None:
        turn = ReadyBuilder()
        self.fanout.flush(turn)
        self.take(turn)

    def catch_up(self) -> None:
        turn = ReadyBuilder()
        for stream in self.views:
            self.fanout.grant(stream, 1, 1 << 20, turn)
        self.take(turn)

    def take(self, turn: ReadyBuilder) -> None:
        """Give everybody what is sent, as the nodes of the viewers do."""
        for part in (*turn.earlier, turn.deltas):
            for stream, deltas in part.items():
                for delta in deltas:
                    if stream[1] > 0:
                        self.watch_groups[stream] = delta.crowd
                        self.show(stream, delta)
                        continue
                    for member in [member for member, group in self.watch_groups.items() if group == delta.watch]:
                        if member[0] == stream[0]:
                            self.show(member, delta)

    def show(self, stream: StreamKey, delta: Delta) -> None:
        """What a viewer is sent leads to the whole view, and has no text that this viewer could never see."""
        who, sent = self.viewer(stream), json.loads(delta.body)
        self.views[stream] = sent if delta.reset else apply_patch(self.views[stream], sent)
        assert self.views[stream] == json.loads(self.twin.view(who))
        for mark in json.dumps(sent, ensure_ascii=False).split(MARK)[1::2]:
            assert f"{MARK}{mark}{MARK}" in self.may_know[str(who)]


@given(st.lists(st.tuples(commands | watches, st.booleans()), max_size=30))
def test_viewers_who_share_a_view_see_what_the_policies_let_each_of_them_see(
    steps: list[tuple[tuple[str, dict[str, Any]], bool]],
) -> None:
    club = Watched()
    for number in range(4):
        club.watch(number, slow=False)
    for index, ((channel, arguments), served) in enumerate(steps):
        if channel == "watch":
            club.serve()  # a node opens watches between the slices of its log, when all viewers are served
            club.watch(**arguments)
            continue
        club.run(channel, arguments | ({"text": f"{MARK}{index}{MARK}"} if "text" in arguments else {}))
        if served:
            club.serve()
    club.serve()
    club.catch_up()
