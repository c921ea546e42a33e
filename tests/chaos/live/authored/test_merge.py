"""Tests for the causal merge of histories, on generated executions whose shards have skewed clocks."""

from __future__ import annotations

import math
from collections import defaultdict
from random import Random

import pytest

from chaos.live.authored.merge import Arrival, Cause, Command, Merge, Place, Sending
from cluster.ids import DocumentId, Position

DOCUMENTS = [DocumentId("space", key) for key in "abcdef"]
SHARDS = 3
A, B, C, *_ = DOCUMENTS


class Execution:
    """A random execution of documents that send, create, link and are recreated, and of clients that call them.

    commands: in their true order.
    causes: the commands that truly precede each command.
    """

    def __init__(self, source: Random, merge: Merge, skew_ms: int) -> None:
        self.commands: list[Command] = []
        self.causes: dict[Command, list[Command]] = {}
        self._source = source
        self._merge = merge
        self._skews_ms = [source.randint(-skew_ms, skew_ms) for _ in range(SHARDS)]
        self._last: dict[DocumentId, Command] = {}
        self._answered: list[Command] = []
        self._flying: list[tuple[Command, DocumentId]] = []
        self._returning: list[tuple[Arrival, Command | None]] = []
        self._call()
        for _ in range(80):
            source.choice([self._call, self._send, self._deliver, self._conclude, self._link])()

    def _run(self, document: DocumentId, cause: Cause | None, *causes: Command) -> Command:
        last = self._last.get(document)
        if last is None:
            position = Position(1, 1)
        elif self._source.random() < 0.05:
            position = Position(last.place.position.epoch + 1, 1)
        else:
            position = Position(last.place.position.epoch, last.place.position.index + 1)
        time_ms = len(self.commands) + self._skews_ms[DOCUMENTS.index(document) % SHARDS]
        command = self._last[document] = Command(Place(document, position), time_ms, cause=cause)
        self.commands.append(command)
        self.causes[command] = [*causes, *filter(None, [last])]
        return command

    def _call(self) -> None:
        command = self._run(self._source.choice(DOCUMENTS[:3]), None, *self._answered)
        self._merge.see(command.place, self._merge.seen)
        self._answered.append(command)

    def _send(self) -> None:
        sender = self._source.choice(list(self._last))
        target = self._source.choice(DOCUMENTS)
        command = self._run(sender, None)
        command.aliases.append(Sending(sender, target))
        self._flying.append((command, target))

    def _deliver(self) -> None:
        if not self._flying:
            return
        sent, target = self._flying.pop(0)
        sender, position = sent.place
        arrival = Arrival(sender, (position.epoch, position.index, 0), target)
        if target not in self._last:
            self._run(target, Sending(sender, target), sent)
        if self._source.random() < 0.2:
            self._returning.append((arrival, None))
            return
        command = self._run(target, sent.place, sent)
        command.aliases.append(arrival)
        self._returning.append((arrival, command))

    def _conclude(self) -> None:
        if self._returning:
            arrival, delivered = self._returning.pop(self._source.randrange(len(self._returning)))
            command = self._run(arrival.sender, arrival, *filter(None, [delivered]))
            command.is_certain = delivered is not None

    def _link(self) -> None:
        exported = self._source.choice(self.commands)
        self._run(self._source.choice(list(self._last)), exported.place, exported)


@pytest.mark.parametrize("skew_ms", [0, 10, 1_000])
def test_every_prefix_is_a_consistent_cut_however_the_histories_arrive(skew_ms: int) -> None:
    for seed in range(40):
        source = Random(seed)
        merge = Merge()
        execution = Execution(source, merge, skew_ms)
        unread = defaultdict(list)
        for command in execution.commands:
            unread[command.place.document].append(command)

        merged: dict[Command, None] = {}
        while any(unread.values()):
            history = source.choice([each for each in unread.values() if each])
            for _ in range(source.randint(1, len(history))):
                merge.add(history.pop(0))
            for command in merge.take(math.inf):
                assert all(cause in merged for cause in execution.causes[command]), f"seed {seed}"
                assert command not in merged
                merged[command] = None
        assert len(merged) == len(execution.commands), f"seed {seed}"


def test_complete_histories_with_exact_clocks_merge_in_their_true_order() -> None:
    merge = Merge()
    commands = Execution(Random(1), merge, 0).commands
    for command in sorted(commands, key=lambda each: each.place):
        merge.add(command)
    assert list(merge.take(9)) == commands[:10]
    assert list(merge.take(math.inf)) == commands[10:]


def at(document: DocumentId, index: int) -> Place:
    return Place(document, Position(1, index))


def test_a_rejection_follows_its_delivery_if_the_target_logged_one() -> None:
    arrival = Arrival(A, (1, 1, 0), B)
    commands = [Command(at(B, 1), 50, aliases=[arrival]), Command(at(A, 1), 1, cause=arrival, is_certain=False)]
    merge = Merge()
    for command in commands:
        merge.add(command)
    assert list(merge.take(1)) == commands


def test_commands_that_cause_each_other_stay_waiting() -> None:
    commands = [Command(at(A, 1), 1, cause=at(B, 1)), Command(at(B, 1), 2, cause=at(A, 1))]
    merge = Merge()
    for command in commands:
        merge.add(command)
    assert list(merge.take(math.inf)) == []
    assert merge.waiting(math.inf) == commands


def test_a_report_has_the_nearest_causes_and_no_unrelated_command() -> None:
    early, sent, later = (Command(at(A, index), index) for index in (1, 2, 3))
    unrelated = Command(at(C, 1), 4)
    received = Command(at(B, 1), 0, cause=sent.place)
    merge = Merge()
    for command in (early, sent, later, unrelated, received):
        merge.add(command)
    list(merge.take(math.inf))
    assert merge.leading_to([received.place], 9) == [early, sent, received]
    assert merge.leading_to([received.place], 2) == [sent, received]


def test_a_report_prefers_a_quiet_document_to_the_traffic_of_a_busy_one() -> None:
    busy = [Command(at(A, index), index) for index in range(1, 50)]
    quiet = [Command(at(B, 1), 0), Command(at(B, 2), 0), Command(at(B, 3), 99, cause=busy[-1].place)]
    merge = Merge()
    for command in (*busy, *quiet):
        merge.add(command)
    list(merge.take(math.inf))
    assert merge.leading_to([quiet[-1].place], 4) == [*quiet[:2], busy[-1], quiet[-1]]
