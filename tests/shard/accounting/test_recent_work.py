"""Tests that a node attributes its recent CPU time to the work that used it, and discards older data."""

from __future__ import annotations

import math
from collections import Counter
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.documents.runtime import Code, Outcome
from cluster.ids import ShardId
from cluster.shard.accounting.recent_work import NAMED_PER_ENTRY, NAMES_MAX, SLICE_S, SLICES, Part, RecentWork
from cluster.shard.model.entries import CommandKind, LogCommand
from tests.seeds import chance

HOT, CALM = ("burn", "hot"), ("burn", "calm")
SHARD = ShardId(3)
SPIN = LogCommand(int(CommandKind.SEND), *HOT, "spin", b"{}", "eve@acme", b"", 0, 0, b"")


class Measured:
    """Work on a clock that only it moves."""

    def __init__(self, cpu_s: float = math.inf) -> None:
        self.now_s = 100.0
        self.work = RecentWork(lambda: self.now_s, lambda: cpu_s)

    def run(self, document: tuple[str, str], took_s: float, steps: dict[str, int]) -> None:
        """One message of each principal, with so many steps."""
        began_s, self.now_s = self.now_s, self.now_s + took_s
        commands = [
            LogCommand(int(CommandKind.SEND), *document, "spin", b"{}", principal, b"", 0, 0, b"") for principal in steps
        ]
        self.ran(began_s, document, commands, [Outcome(Code.BUDGET, b"{}", steps=count) for count in steps.values()])

    def ran(self, began_s: float, document: tuple[str, str], commands: list[LogCommand], outcomes: list[Outcome]) -> None:
        row = (SimpleNamespace(id=document), SimpleNamespace(commands=commands, outcomes=outcomes))
        self.work.ran_entry(began_s, SHARD, commands, [row], {document: 1.0})

    def read(self, document: tuple[str, str], took_s: float, principal: str) -> None:
        began_s, self.now_s = self.now_s, self.now_s + took_s
        self.work.read(began_s, document, principal)

    def by(self, place: int) -> dict[object, float]:
        return {name: pytest.approx(took_s) for name, took_s in self.work.summary().most(lambda part: part[place], 9)}


def test_a_batch_is_charged_to_the_principals_whose_handlers_ran() -> None:
    measured = Measured()
    measured.run(HOT, 1.0, {"ann@acme": 0, "eve@acme": 999_700, "ben@acme": 0})
    measured.run(CALM, 0.0005, {"ben@acme": 50, "ann@acme": 50})
    measured.read(CALM, 0.25, "rita@acme")
    assert measured.by(1) == {"eve@acme": 0.9998, "rita@acme": 0.25, "ann@acme": 0.0001, "ben@acme": 0.0001 + 0.0005}
    assert measured.by(0) == {HOT: 1.0, CALM: 0.2505}
    longest = measured.work.summary().longest
    assert longest is not None
    assert longest[1] == (HOT, "eve@acme", False)


def test_old_work_is_forgotten() -> None:
    measured = Measured()
    measured.run(HOT, 1.0, {"eve@acme": 1_000_000})
    measured.work.record_turn(1.0)
    measured.now_s += (SLICES - 1) * SLICE_S
    measured.read(CALM, 0.1, "ann@acme")
    found = measured.work.summary()
    assert (found.busy_s, set(found.parts)) == (1.0, {(HOT, "eve@acme", False), (CALM, "ann@acme", True)})
    measured.now_s += SLICE_S
    found = measured.work.summary()
    assert (found.busy_s, set(found.parts)) == (0.0, {(CALM, "ann@acme", True)})
    measured.now_s += SLICES * SLICE_S
    found = measured.work.summary()
    assert (found.window_s, found.parts, found.longest) == (0.0, {}, None)


def test_of_many_documents_those_with_most_work_are_kept() -> None:
    measured = Measured()
    measured.run(HOT, 0.5, {"eve@acme": 1_000_000})
    for number in range(20 * NAMES_MAX):
        measured.read(("burn", str(number)), 0.0001, "ann@acme")
        measured.read(("calm", "one"), 0.0001, f"user{number}@acme")
    parts: dict[Part, float] = measured.work.summary().parts
    assert len(parts) <= 2 * NAMES_MAX
    assert parts[(HOT, "eve@acme", False)] == pytest.approx(0.5)
    assert measured.by(1)["ann@acme"] == pytest.approx(0.0001 * 20 * NAMES_MAX), "whatever is read"
    spaces = dict(measured.work.summary().most(lambda part: part[0][0], 9))
    assert spaces["calm"] == pytest.approx(0.0001 * 20 * NAMES_MAX), "whoever reads it"


def test_a_machine_stall_is_not_charged_to_any_document() -> None:
    measured = Measured(cpu_s=0.002)
    measured.read(CALM, 5.0, "ann@acme")
    assert measured.work.summary().longest == (0.002, (CALM, "ann@acme", True))


def test_a_simulation_records_nothing() -> None:
    work = RecentWork()
    work.read(work.clock(), HOT, "ann@acme")
    assert work.summary().parts == {}


def test_each_handler_has_its_share_of_a_batch_and_nothing_that_came_after_it() -> None:
    measured = Measured()
    channels = {"spin": 999_800, "look": 0}
    commands = [LogCommand(int(CommandKind.SEND), *HOT, channel, b"{}", "eve@acme", b"", 0, 0, b"") for channel in channels]
    measured.now_s += 1.0
    measured.ran(measured.now_s - 1.0, HOT, commands, [Outcome(Code.OK, b"", steps=steps) for steps in channels.values()])
    measured.work.saved(SHARD, [(0.5, commands[-1])])
    measured.now_s += SLICE_S
    measured.run(CALM, 0.0005, {"ben@acme": 50, "ann@acme": 50})
    assert measured.work.summary().handlers == {
        ("burn", "spin"): (pytest.approx(0.9999 + 0.0005), 3),
        ("burn", "look"): (pytest.approx(0.0001), 1),
    }


def test_of_many_handlers_those_with_most_work_are_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.shard.accounting.recent_work.NAMES_MAX", 2)
    measured, counts = Measured(), []
    for space in (3, 5, 1, 4, 2):
        measured.run((str(space), "a"), space / 100, {"ann@acme": 0})
        counts.append(len(measured.work.summary().handlers))
    assert (counts, set(measured.work.summary().handlers)) == ([1, 2, 3, 4, 2], {("5", "spin"), ("4", "spin")})
    assert measured.work.summary().most(lambda part: part[0][0], 1) == [("5", pytest.approx(0.05))]


def test_cpu_time_counts_from_the_start_of_the_turn() -> None:
    readings = iter([2.0, 2.25, 2.25])
    work = RecentWork(lambda: 100.0, lambda: next(readings))
    work.begin_turn()
    assert (work.turn_cpu_ms(), RecentWork().turn_cpu_ms()) == (250, math.inf)

    work.read(90.0, HOT, "ann@acme")
    assert work.summary().longest == (0.25, (HOT, "ann@acme", True))


def test_the_longest_operation_is_a_single_command_and_expires_with_its_bucket() -> None:
    measured = Measured()
    commands = [LogCommand(int(CommandKind.SEND), *HOT, "spin", b"{}", "eve@acme", b"", 0, 0, b"")] * 4
    measured.ran(measured.now_s - 1.0, HOT, commands, [Outcome(Code.OK, b"")] * 4)
    assert measured.work.summary().longest == (pytest.approx(0.25), (HOT, "eve@acme", False))

    measured.now_s += SLICES * SLICE_S
    assert measured.work.summary().longest is None


def test_the_slices_of_a_paused_command_count_as_one_call_of_its_handler() -> None:
    measured = Measured()
    measured.work.record_pause(measured.now_s - 0.5, HOT, SPIN)
    measured.run(HOT, 0.25, {"eve@acme": 0})
    assert measured.work.summary().handlers == {("burn", "spin"): (0.75, 1)}
    assert measured.by(0) == {HOT: 0.75}


def test_pauses_are_bounded_and_expire_but_their_total_does_not() -> None:
    measured = Measured()
    for key in range(5 * NAMES_MAX):
        measured.work.record_pause(measured.now_s, HOT, SPIN)
        measured.work.record_pause(measured.now_s, ("burn", str(key)), SPIN)
    pauses = measured.work.summary().pauses
    assert pauses[HOT, "spin"] == 5 * NAMES_MAX
    assert len(pauses) <= 2 * NAMES_MAX
    measured.now_s += SLICES * SLICE_S
    assert not measured.work.summary().pauses
    assert measured.work.pauses == 10 * NAMES_MAX


@pytest.mark.parametrize(("unit_s", "named"), [(0.000_01, NAMED_PER_ENTRY), (0.01, 8)])
def test_only_the_slow_checkpoints_of_an_entry_are_named_but_all_are_counted(unit_s: float, named: int) -> None:
    measured = Measured()
    measured.work.saved(SHARD, [(number * unit_s, replace(SPIN, key=str(number))) for number in range(1, 9)])
    spent = measured.work.summary().most(lambda part: part[0][1], 9)
    assert {key for key, _ in spent} - {""} == set(map(str, range(9 - named, 9)))
    assert measured.by(1) == {"eve@acme": 36 * unit_s}


def test_a_large_entry_names_its_slow_documents_and_counts_all_time_and_calls() -> None:
    source = chance()
    measured = Measured()
    rows, spent_s = [], {}
    handlers, principals, calls = Counter(), Counter(), Counter()
    for key in map(str, range(100)):
        name = (source.choice(["burn", "calm"]), key)
        command = replace(SPIN, space=name[0], key=key, channel=source.choice("ab"), principal=source.choice("xy"))
        count = source.randint(1, 3)
        outcomes = [Outcome(Code.OK, b"")] * count
        rows.append((SimpleNamespace(id=name), SimpleNamespace(commands=[command] * count, outcomes=outcomes)))
        spent_s[name] = source.uniform(0.002, 0.01) if key.endswith("7") else source.uniform(0.00001, 0.0005)
        handlers[name[0], command.channel] += spent_s[name]
        calls[name[0], command.channel] += count
        principals[command.principal] += spent_s[name]

    measured.now_s += sum(spent_s.values())
    measured.work.ran_entry(100.0, SHARD, [], rows, {name: 1000 * took_s for name, took_s in spent_s.items()})
    summary = measured.work.summary()
    assert summary.handlers == {handler: (pytest.approx(took_s), calls[handler]) for handler, took_s in handlers.items()}
    assert measured.by(1) == principals
    named = {name: took_s for name, took_s in summary.most(lambda part: part[0], 100) if name[1]}
    assert named == {name: pytest.approx(took_s) for name, took_s in spent_s.items() if name[1].endswith("7")}
    assert summary.unnamed_s == {SHARD: pytest.approx(sum(spent_s.values()) - sum(named.values()))}
