"""Model-based tests that each message between documents executes once and that its sender learns the true outcome.

One document sends items to another. Both use the product's state and logic, while their shards' logs, the leaders and the
network are modeled: messages are lost, delayed and duplicated, deposed leaders keep running, documents are deleted and
recreated, and the sender's history is truncated. If any rule is disabled, some item executes twice or its sender gets a wrong
outcome.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import pytest

from cluster.documents.runtime import ABSENT, LOST, ItemId
from cluster.shard.model.deduplication import DedupEntry, DedupTable, DeliveryDecision
from cluster.shard.model.outbox_queries import DedupState, Fence, TargetStatus
from cluster.shard.proposals.delivery import DeliveryAction, DeliveryOutcome, DeliveryStateMachine

DONE, REFUSED = 0, 1
SENDER = "purse/ann"


class Broken(Exception):
    """A promise was broken."""


@dataclass
class Sent:
    """What the sender's log says. waiting: items that are not concluded, each with whether its target is to be created."""

    epoch: int = 1
    index: int = 0
    waiting: dict[ItemId, bool] = field(default_factory=dict)
    concluded: dict[ItemId, DeliveryOutcome] = field(default_factory=dict)

    def copy(self) -> Sent:
        return Sent(self.epoch, self.index, dict(self.waiting), dict(self.concluded))


class Leader:
    """A leader of the sender's shard. Once it is replaced, it goes on with what it knew, and learns nothing new."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.knows = world.sent
        self.machine = DeliveryStateMachine()
        self.item: ItemId | None = None
        self.attempt = 0
        self.act: DeliveryAction | None = None

    @property
    def leads(self) -> bool:
        return self.world.leaders[-1] is self

    def go_on(self) -> None:
        """Begin with the next item, or do what is not answered by anybody."""
        if self.item not in self.knows.waiting:
            self.item = next(iter(self.knows.waiting), None)
            if self.item is not None:
                cut = self.item[0] != self.knows.epoch
                self.do(self.machine.begin(self.item, cut=cut, creates=self.knows.waiting[self.item]))
        elif self.leads and self.act is DeliveryAction.CONFIRM:
            self.do(self.machine.on_confirmation())
        elif self.leads and self.act is DeliveryAction.CONCLUDE:
            self.world.conclude(self.item, self.machine.ending)

    def do(self, act: DeliveryAction) -> None:
        self.act = act
        self.attempt += 1
        if act in (DeliveryAction.GLANCE, DeliveryAction.ASK, DeliveryAction.CREATE, DeliveryAction.DELIVER):
            self.world.network.append((act, self, self.attempt, self.item, self.machine.fence))

    def answered(self, attempt: int, answer: Any) -> None:
        if attempt != self.attempt and "newest answer" in self.world.rules:
            return
        if isinstance(answer, DedupState):
            if self.act is DeliveryAction.ASK:
                self.do(self.machine.on_dedup_state(answer))
            elif self.act is DeliveryAction.GLANCE:
                self.do(self.machine.on_glance(answer))
        elif self.act in (DeliveryAction.CREATE, DeliveryAction.DELIVER):
            self.do(self.machine.on_response(answer))

    def give_up(self) -> None:
        """No answer has come for long."""
        if self.act in (DeliveryAction.CREATE, DeliveryAction.DELIVER):
            self.do(self.machine.on_response(None))
        elif self.act in (DeliveryAction.GLANCE, DeliveryAction.ASK):
            self.do(DeliveryAction.ASK)


ALL = frozenset(("newest answer", "asks before it forgets", "reads are not stale", "remembers when deleted"))


class World:
    """Two documents, and what happens to them. rules: those that are kept by shards and not by the classes under test."""

    def __init__(self, seed: int, rules: frozenset[str] = ALL) -> None:
        self.source = random.Random(seed)
        self.rules = rules
        self.sent = Sent()
        self.earlier = [self.sent.copy()]
        self.leaders = [Leader(self)]
        self.network: list[tuple[Any, ...]] = []
        self.items = DedupTable()
        self.epoch, self.standing = 0, TargetStatus.NEVER
        self.told: list[DedupState] = []
        self.runs: Counter[ItemId] = Counter()
        self.results: dict[ItemId, int] = {}

    # -- the sender ------------------------------------------------------------------------------------------------------

    def send(self) -> None:
        self.sent.index += 1
        for number in range(self.source.choice((1, 1, 2))):
            self.sent.waiting[(self.sent.epoch, self.sent.index, number)] = self.source.random() < 0.3
        self.earlier.append(self.sent.copy())

    def conclude(self, item: ItemId, ending: DeliveryOutcome) -> None:
        del self.sent.waiting[item]
        self.sent.concluded[item] = ending
        self.earlier.append(self.sent.copy())

    def replace_leader(self) -> None:
        self.leaders[-1].knows = self.sent.copy()
        self.leaders = [*self.leaders[-2:], Leader(self)]

    def cut(self) -> None:
        """The sender goes on from an earlier state, in a new epoch."""
        self.replace_leader()
        self.sent = self.source.choice(self.earlier[-6:]).copy()
        self.sent.epoch = self.earlier[-1].epoch + 1
        self.earlier = [self.sent.copy()]
        self.leaders[-1].knows = self.sent

    # -- the target ------------------------------------------------------------------------------------------------------

    def create(self) -> None:
        if self.standing is not TargetStatus.ALIVE:
            self.standing = TargetStatus.ALIVE
            self.epoch += 1

    def delete(self) -> None:
        if self.standing is TargetStatus.ALIVE:
            self.standing = TargetStatus.DELETED
            if "remembers when deleted" not in self.rules:
                self.items = DedupTable()

    def forget(self) -> None:
        last = self.items.last(SENDER)
        if last is not None and (last.item not in self.sent.waiting or "asks before it forgets" not in self.rules):
            self.network.append(("forget", last.item))

    def memory(self) -> DedupState:
        last = self.items.last(SENDER)
        known = (last.item, last.code) if last is not None else (None, 0)
        return DedupState(self.standing, (self.epoch, self.items.forgets), *known)

    def deliver(self, item: ItemId, fence: Fence) -> DeliveryOutcome | None:
        if self.standing is not TargetStatus.ALIVE:
            return None
        decision = self.items.judge(SENDER, item, fence, self.epoch, 1)
        if decision is DeliveryDecision.REPEAT:
            last = self.items.last(SENDER)
            assert last is not None
            return DeliveryOutcome(last.code)
        if decision is not DeliveryDecision.RUN:
            return None
        code = self.source.choice((DONE, DONE, REFUSED))
        self.runs[item] += 1
        self.results[item] = code
        self.items.remember(DedupEntry(SENDER, item, code, b""))
        if self.runs[item] > 1:
            raise Broken(f"{item} ran twice")
        if item != max(self.runs):
            raise Broken(f"{item} ran after {max(self.runs)}")
        return DeliveryOutcome(code)

    # -- what happens ----------------------------------------------------------------------------------------------------

    def arrive(self) -> None:
        """One message arrives. It may arrive again."""
        place = self.source.randrange(len(self.network))
        kind, *content = self.network[place]
        if self.source.random() < 0.8:
            del self.network[place]
        if kind == "forget":
            self.items.forget([(SENDER, content[0])])
        elif kind == "answer":
            leader, attempt, answer = content
            leader.answered(attempt, answer)
        else:
            leader, attempt, item, fence = content
            answer = None
            if kind is DeliveryAction.GLANCE:
                self.told.append(self.memory())
                answer = self.source.choice(self.told)
            elif kind is DeliveryAction.ASK:
                self.told.append(self.memory())
                answer = self.told[-1] if "reads are not stale" in self.rules else self.source.choice(self.told[-3:])
            elif kind is DeliveryAction.CREATE:
                if self.standing is TargetStatus.NEVER:
                    self.create()
            else:
                answer = self.deliver(item, fence)
            self.network.append(("answer", leader, attempt, answer))

    def step(self) -> None:
        chance = self.source.random()
        if chance < 0.5 and self.network:
            self.arrive()
        elif chance < 0.8:
            self.source.choice(self.leaders).go_on()
        else:
            events: list[Callable[[], None]] = [self.send, self.create, self.delete, self.replace_leader, *[self.forget] * 4]
            events += [self.source.choice(self.leaders).give_up] * 3
            if self.source.random() < 0.03:
                events = [self.cut]
            self.source.choice(events)()

    def run(self, steps: int = 150) -> None:
        """Let all of it happen. In the end everything works, and every item is concluded."""
        for _ in range(steps):
            self.step()
        self.create()
        leader = self.leaders[-1]
        for _ in range(2_000):
            if not self.sent.waiting and not self.network:
                break
            leader.go_on()
            if self.network:
                self.arrive()
            else:
                leader.give_up()
        else:
            raise Broken(f"{self.sent.waiting} are never concluded")
        for item, ending in self.sent.concluded.items():
            if ending.code != LOST and (ending.code == ABSENT) != (self.runs[item] == 0):
                raise Broken(f"{item} ended as {ending}, and ran {self.runs[item]} times")
            if ending.code >= 0 and ending.code != self.results[item]:
                raise Broken(f"{item} ended as {ending}, and the answer was {self.results[item]}")


def breaks(rules: frozenset[str] = ALL, seeds: int = 3_000) -> str:
    """What breaks first; empty if nothing does."""
    for seed in range(seeds):
        try:
            World(seed, rules).run()
        except Broken as broken:
            return str(broken)
    return ""


@pytest.mark.slow
def test_every_item_runs_once_and_its_sender_gets_the_true_outcome() -> None:
    assert breaks(seeds=400) == ""


@pytest.mark.parametrize("rule", sorted(ALL))
def test_removing_any_shard_rule_breaks_the_model(rule: str) -> None:
    assert breaks(ALL - {rule})


def repeats_run(patch: pytest.MonkeyPatch) -> None:
    judge = DedupTable.judge

    def judged(items: DedupTable, sender: str, item: ItemId, fence: Fence, epoch: int, most: int) -> DeliveryDecision:
        decision = judge(items, sender, item, fence, epoch, most)
        return DeliveryDecision.RUN if decision is DeliveryDecision.REPEAT else decision

    patch.setattr(DedupTable, "judge", judged)


def fences_ignored(patch: pytest.MonkeyPatch) -> None:
    judge = DedupTable.judge

    def judged(items: DedupTable, sender: str, item: ItemId, fence: Fence, epoch: int, most: int) -> DeliveryDecision:
        decision = judge(items, sender, item, fence, epoch, most)
        return DeliveryDecision.RUN if decision is DeliveryDecision.FENCED else decision

    patch.setattr(DedupTable, "judge", judged)


def forgets_not_counted(patch: pytest.MonkeyPatch) -> None:
    forget = DedupTable.forget

    def forgotten(items: DedupTable, concluded: Any) -> None:
        before = items.forgets
        forget(items, concluded)
        items.forgets = before

    patch.setattr(DedupTable, "forget", forgotten)


def refusals_not_remembered(patch: pytest.MonkeyPatch) -> None:
    remember = DedupTable.remember
    patch.setattr(DedupTable, "remember", lambda items, one: remember(items, one) if one.code == DONE else None)


def fence_used_at_once(patch: pytest.MonkeyPatch) -> None:
    told = DeliveryStateMachine.on_dedup_state

    def used(machine: DeliveryStateMachine, memory: DedupState) -> DeliveryAction:
        act = told(machine, memory)
        return machine.on_confirmation() if act is DeliveryAction.CONFIRM else act

    patch.setattr(DeliveryStateMachine, "on_dedup_state", used)


def glance_believed(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(DeliveryStateMachine, "on_glance", DeliveryStateMachine.on_dedup_state)


def sent_again_after_a_cut(patch: pytest.MonkeyPatch) -> None:
    begin = DeliveryStateMachine.begin
    patch.setattr(
        DeliveryStateMachine, "begin", lambda machine, item, cut, creates: begin(machine, item, cut=False, creates=creates)
    )


@pytest.mark.parametrize(
    "leave_out",
    [
        repeats_run,
        fences_ignored,
        forgets_not_counted,
        refusals_not_remembered,
        fence_used_at_once,
        glance_believed,
        sent_again_after_a_cut,
    ],
)
def test_removing_any_document_rule_breaks_the_model(
    leave_out: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    leave_out(monkeypatch)
    assert breaks()
