"""Tests for admission control: which commands are proposed next and which are rejected when a leader is overloaded."""

from __future__ import annotations

import math
import random
from collections import Counter, defaultdict

import pytest
from msgspec.structs import replace

from cluster.documents.fibers import FIBERS
from cluster.foundation.session.client_events import OVERLOADED_MS
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import LogIndex, NodeId, ShardId, Term
from cluster.shard.accounting.fair_shares import KNOWN_MIN
from cluster.shard.model.entries import TIME_PRINCIPAL, CommandKind, LogCommand
from cluster.shard.proposals.admission import (
    ALERT_MS,
    COMMANDS_KEPT,
    COMMANDS_MAX,
    LOOK_MS,
    PATIENCE_MS,
    PAYLOADS_BYTES_MAX,
    PORTION_MS,
    RETRY_MS_MAX,
    SLICE_MS,
    SLOW_MS,
    WAIT_MS_MAX,
    Admission,
    ShedCommand,
)
from cluster.shard.proposals.in_flight import BYTES_WAITING_MAX, InflightEntry, InflightProposals
from cluster.shard.scheduling.clearances import NEXT_ENTRY, SLOW_LANE, Job, Wait
from cluster.shard.scheduling.handler_costs import HandlerCost
from cluster.shard.scheduling.scheduler import Scheduler
from cluster.shard.scheduling.slow_lane import ACTIVE_MS
from tests.seeds import seeds

ROUND_MS = 5.0
"""How long an entry takes to be committed."""


def command(number: int, who: str, space: str = "chat") -> Operation:
    return Operation(number, Kind.SEND.value, space, "lobby", f"{who}@acme")


class Leader:
    """A leader that applies one entry after the other, on its own clock. costs: milliseconds by sender; 0.05 by default."""

    def __init__(self, costs: dict[str, float] | None = None, commit_ms: float = ROUND_MS) -> None:
        self.now_ms = 1e6
        self.costs = costs or {}
        self.commit_ms = commit_ms
        self.entry_ms = 0.0
        """The fixed cost of applying an entry."""
        self.batches_max = COMMANDS_MAX
        """An entry takes no more, as if they were large."""
        scheduler = Scheduler(clock=lambda: self.now_ms)
        self.scheduler = scheduler
        self.shares = scheduler.shares
        self.admission = Admission(scheduler, ShardId(1))
        self.entries: list[list[Operation]] = []
        self.refused: list[ShedCommand] = []
        self.applied_ms: dict[int, float] = {}
        self._last = 0
        self._sent = 0

    def send(self, who: str, count: int = 1, space: str = "chat") -> list[int]:
        """Commands of one session arrive in one batch."""
        numbers = list(range(self._sent, self._sent + count))
        self._sent += count
        self.send_again(numbers, who, space)
        return numbers

    def send_again(self, numbers: list[int], who: str, space: str = "chat") -> None:
        """Those that have run are answered from memory."""
        self.admission.add([((NodeId("n1"), 1), [command(number, who, space) for number in numbers])], self.now_ms)

    def step(self) -> None:
        """Refuse what is too much, and apply the next entry."""
        self.refused += self.admission.refuse(self.now_ms)
        self.now_ms += self.commit_ms
        if not self.admission.ready(LogIndex(self._last)):
            return
        taken = self.admission.take(self.now_ms).arrived
        if left := taken[self.batches_max :]:
            self.admission.put_back(left, self.now_ms)
        entry = [operation for _, operations in taken[: self.batches_max] for operation in operations]
        self._last += 1
        self.admission.record_proposed(LogIndex(self._last))
        self.entries.append(entry)
        ran: Counter[tuple[str, str]] = Counter()
        steps: Counter[tuple[str, str]] = Counter()
        took_ms = self.entry_ms
        for operation in entry:
            if operation.id in self.applied_ms:
                took_ms += 0.05
                continue
            cost_ms = self.costs.get(operation.principal.removesuffix("@acme"), 0.05)
            took_ms += cost_ms
            ran[operation.space, operation.principal] += 1
            steps[operation.space, operation.principal] += int(2_000 * cost_ms)
        self.now_ms += took_ms
        self.applied_ms.update(dict.fromkeys([operation.id for operation in entry], self.now_ms))
        if ran:
            self.shares.charge(self.now_ms, took_ms, {payer: (ran[payer], steps[payer]) for payer in ran})
        self.admission.record_applied(self.now_ms, took_ms, {operation.space for operation in entry})

    def run(self, for_ms: float) -> None:
        ends_ms = self.now_ms + for_ms
        while self.now_ms < ends_ms:
            self.step()

    def waiting(self) -> list[str]:
        return [flow.principal for flows in self.admission._queue.by_space() for flow in flows]

    def finish(self) -> None:
        while self.admission.commands:
            self.step()


def test_a_single_message_overtakes_the_queue_of_a_greedy_sender():
    leader = Leader({"greedy": 10.0})
    leader.send("greedy", 150)
    leader.run(300)
    sent_ms = leader.now_ms
    (small,) = leader.send("ann")
    leader.finish()
    assert leader.applied_ms[small] - sent_ms <= 2 * (SLICE_MS + ROUND_MS)


def test_a_very_slow_command_gets_its_own_entry_and_is_not_starved():
    leader = Leader({"greedy": 200.0})
    leader.send("greedy")
    leader.step()
    leader.send("greedy", 2)
    for _ in range(400):
        leader.send("ann", 3)
        leader.step()
    dear = [entry for entry in leader.entries if any(operation.principal == "greedy@acme" for operation in entry)]
    assert [len(entry) for entry in dear] == [1, 1, 1]


def test_the_first_entry_has_few_commands_because_their_cost_is_unknown():
    leader = Leader({"greedy": 200.0})
    leader.send("greedy", 24)
    leader.step()
    assert len(leader.entries[0]) * 200 <= 1_000


def test_retried_commands_do_not_distort_the_cost_estimate_of_others():
    leader = Leader({"greedy": 200.0})
    numbers = leader.send("greedy", 24)
    leader.finish()
    leader.send_again(numbers, "greedy")
    leader.finish()
    leader.send("greedy", 24)
    leader.finish()
    assert all(one.retry_after_ms <= 24 * 200 + WAIT_MS_MAX for one in leader.refused)


def with_repeats(count: int, costs: dict[str, float] | None = None) -> Leader:
    """A new leader gets commands again that the last one has run."""
    leader = Leader(costs)
    leader.applied_ms.update(dict.fromkeys(leader.send("ann", count), 0.0))
    return leader


def test_commands_that_do_not_run_are_not_rejected_for_an_unknown_cost():
    leader = with_repeats(5_000)
    leader.finish()
    assert not leader.refused
    assert len(leader.entries) < 20


def test_a_few_repeats_let_only_a_few_more_commands_of_unknown_cost_into_an_entry():
    leader = with_repeats(4, {"ann": 200.0})
    leader.send("ann", 24)
    leader.finish()
    assert max(map(len, leader.entries)) == 8


def test_principals_get_equal_time_and_not_equal_numbers():
    leader = Leader({"dear": 10.0, "cheap": 1.0})
    for _ in range(20):
        leader.send("dear", 15)
        leader.send("cheap", 150)
        leader.run(200)
    ran = Counter(operation.principal for entry in leader.entries for operation in entry)
    assert 0.7 < 10 * ran["dear@acme"] / ran["cheap@acme"] < 1.4


def test_many_users_of_one_space_leave_another_space_its_half():
    leader = Leader(dict.fromkeys([f"u{user}" for user in range(50)] + ["ann"], 10.0))
    for _ in range(20):
        for user in range(50):
            leader.send(f"u{user}", space="crowd")
        leader.send("ann", 15, space="quiet")
        leader.run(200)
    ran = Counter(operation.space for entry in leader.entries for operation in entry)
    assert 0.7 < ran["quiet"] / ran["crowd"] < 1.4


def test_a_single_message_overtakes_large_ones_that_fill_an_entry_each():
    """One of the large messages is always due, so the small one could starve."""
    leader = Leader({"greedy": 0.6 * SLICE_MS})
    leader.batches_max = 1
    leader.send("ann")
    leader.send("greedy", 50)
    leader.run(300)
    before = len(leader.entries)
    (small,) = leader.send("ann")
    leader.finish()
    assert small in [operation.id for entry in leader.entries[before : before + 2] for operation in entry]


def test_a_requeued_command_is_not_charged_twice():
    """Each command of one sender is taken in vain once, as if it came behind one that fills the entry."""
    leader = Leader({"ann": 0.6 * SLICE_MS, "bob": 0.6 * SLICE_MS})
    leader.send("ann")
    leader.send("bob")
    leader.finish()
    unlucky = set(leader.send("ann", 40))
    leader.send("bob", 40)
    proposed: Counter[str] = Counter()
    while proposed.total() < 40:
        for stream, (operation,) in leader.admission.take(leader.now_ms).arrived:
            if operation.id in unlucky:
                unlucky.remove(operation.id)
                leader.admission.put_back([(stream, [operation])], leader.now_ms)
            else:
                proposed[operation.principal] += 1
    assert abs(proposed["ann@acme"] - proposed["bob@acme"]) <= 2


def test_the_commands_of_a_session_stay_in_order():
    leader = Leader({"ann": 7.0})
    numbers = [number for _ in range(5) for number in [*leader.send("ann", 9), *leader.send("ann", 2)]]
    taken = leader.admission.take(leader.now_ms).arrived
    leader.admission.put_back(taken[1:], leader.now_ms)
    first = [operation.id for operation in taken[0][1]]
    leader.finish()
    assert first + [operation.id for entry in leader.entries for operation in entry] == numbers


def test_a_command_that_would_wait_too_long_is_rejected_with_a_retry_delay():
    leader = Leader({f"u{user}": 10.0 for user in range(200)})
    for _ in range(60):  # three times what it can do, for six seconds
        for user in range(30):
            leader.send(f"u{(user * 7 + len(leader.entries)) % 200}")
        leader.run(100)
    leader.finish()
    done, refused = set(leader.applied_ms), {one.operation.id for one in leader.refused}
    assert len(done) > 0.8 * 600, "it works all the time"
    assert not done & refused
    assert done | refused == set(range(60 * 30)), "each is answered"
    assert all(WAIT_MS_MAX <= one.retry_after_ms < 3 * WAIT_MS_MAX for one in leader.refused)


def test_the_retry_delay_is_capped_above_the_default_patience_of_a_client():
    leader = Leader({"greedy": 200.0})
    leader.send("greedy", 400)
    leader.finish()
    assert max(one.retry_after_ms for one in leader.refused) == RETRY_MS_MAX > OVERLOADED_MS


def test_the_greedy_principal_is_rejected_first():
    leader = Leader({"greedy": 10.0, "ann": 10.0})
    for _ in range(40):
        leader.send("greedy", 30)
        leader.send("ann", 1)
        leader.run(100)
    assert {one.operation.principal for one in leader.refused} == {"greedy@acme"}


@pytest.mark.parametrize("space", ["chat", "own"])
def test_a_principal_that_has_used_its_share_is_rejected_instead_of_starved(space):
    leader = Leader(dict.fromkeys(["early", *[f"u{user}" for user in range(50)]], 10.0))
    leader.send("early", 190, space)
    leader.finish()

    began_ms, (last,) = leader.now_ms, leader.send("early", space=space)
    while last not in leader.applied_ms and last not in {each.operation.id for each in leader.refused}:
        for user in range(50):
            leader.send(f"u{user}", space="chat" if space == "chat" else f"space{user}")
        leader.run(150)

    assert leader.now_ms - began_ms < 1.5 * WAIT_MS_MAX


@pytest.mark.slow
def test_many_cheap_commands_after_expensive_ones_are_not_rejected():
    leader = Leader(dict.fromkeys([f"dear{user}" for user in range(100)], 10.0))
    for user in range(100):
        leader.send(f"dear{user}")
    leader.run(900)
    for user in range(5_000):
        leader.send(f"u{user}")
    began_ms = leader.now_ms
    leader.finish()
    assert not leader.refused
    assert leader.now_ms - began_ms < 2_000


@pytest.mark.slow
def test_many_cheap_commands_after_a_pause_are_not_rejected():
    leader = Leader()
    for user in range(100):
        leader.send(f"u{user}")
    leader.finish()
    leader.now_ms += 600_000
    for user in range(5_000):
        leader.send(f"u{user}")
    leader.finish()
    assert not leader.refused


def test_a_single_disk_stall_causes_no_rejections():
    leader = Leader(dict.fromkeys([f"u{user}" for user in range(50)], 10.0))
    for _ in range(3):
        for user in range(50):
            leader.send(f"u{user}")
        leader.run(200)
        leader.now_ms += 5_000
        leader.finish()
    assert not leader.refused


@pytest.mark.parametrize("entries", range(8, 16))
def test_a_single_process_stall_causes_no_rejections(entries: int):
    """A new leader knows no costs, so at first there seems to be too much. That is over long before the process stands."""
    leader = Leader(commit_ms=1.0)
    leader.send("ann", 300)
    for _ in range(entries):
        leader.step()
        leader.send("ann", 20)
    leader.costs["ann"] = 20.0
    leader.step()
    del leader.costs["ann"]
    leader.send("ann", 1_000)
    leader.finish()
    assert not leader.refused


def test_a_slow_disk_counts_as_time_that_commands_wait():
    quick, slow = (Leader(dict.fromkeys([f"u{user}" for user in range(150)], 10.0), commit_ms) for commit_ms in (5.0, 160.0))
    for leader in (quick, slow):
        for user in range(150):
            leader.send(f"u{user}")
        leader.finish()
    assert not quick.refused
    assert slow.refused


@pytest.mark.parametrize("sender", ["document:chat/ann@moot", "cluster@moot"])
def test_what_the_cluster_sends_is_never_refused(sender: str):
    leader = Leader({sender: 10.0})
    operations = [Operation(number, Kind.SEND.value, "chat", "lobby", sender) for number in range(1_000)]
    leader.admission.add([((NodeId("n1"), 1), operations)], leader.now_ms)
    leader.run(5 * PATIENCE_MS)
    assert not leader.refused


def test_the_number_of_commands_is_bounded_too():
    leader = Leader()
    leader.send("ann", COMMANDS_MAX + 10)
    refused = leader.admission.refuse(leader.now_ms)
    assert [one.operation.id for one in refused] == list(range(COMMANDS_MAX, COMMANDS_MAX + 10))
    assert leader.admission.commands == COMMANDS_MAX


def test_the_size_of_the_payloads_is_bounded_too():
    leader, payload = Leader(), bytes(PAYLOADS_BYTES_MAX // 8)
    for _ in range(2):  # applied commands make room again
        operations = [Operation(number, Kind.SEND.value, "chat", "lobby", "ann@acme", "say", payload) for number in range(10)]
        leader.admission.add([((NodeId("n1"), 1), operations)], leader.now_ms)
        assert [one.operation.id for one in leader.admission.refuse(leader.now_ms)] == [8, 9]
        leader.finish()


def test_a_single_command_may_exceed_that_size():
    leader = Leader()
    operation = Operation(1, Kind.REPAIR.value, "chat", "lobby", "ann@acme", payload=bytes(PAYLOADS_BYTES_MAX + 1))
    leader.admission.add([((NodeId("n1"), 1), [operation])], leader.now_ms)
    assert not leader.admission.refuse(leader.now_ms)


def test_the_size_of_unapplied_proposals_is_bounded():
    proposals, entry = InflightProposals(), InflightEntry(LogIndex(1), Term(1), [], [None], size_bytes=BYTES_WAITING_MAX // 2)
    full = []
    for change in (proposals.add, proposals.add, proposals.remove_applied):
        change(entry)
        full.append(proposals.full)
    assert full == [False, True, False]


def test_all_queued_commands_are_returned_in_order():
    leader = Leader()
    numbers = [number for user in ("ann", "ben", "ann", "cleo") for number in leader.send(user, 3)]
    waiting = leader.admission.take_all().arrived
    assert [operation.id for _, operations in waiting for operation in operations] == numbers
    assert leader.admission.calm(leader.now_ms)
    assert not leader.admission.ready(LogIndex(0))


def test_idle_accounts_are_forgotten():
    leader = Leader()
    space = leader.shares.space("chat", leader.now_ms)
    for batch in range(10):
        for user in range(KNOWN_MIN):
            space.principal(f"{batch}/{user}", leader.now_ms).charge(leader.now_ms, 5.0)
        leader.now_ms += 60_000
    assert len(space.principals) <= 2 * KNOWN_MIN


def test_many_cheap_commands_on_a_slow_machine_are_not_rejected():
    leader = Leader(commit_ms=400.0)
    for user in range(3_000):
        leader.send(f"u{user}")
    leader.finish()
    assert not leader.refused


def test_a_client_that_waits_for_each_response_is_never_rejected():
    leader = Leader({"dear": 1_400.0})
    for _ in range(1_000):
        if not any("dear" in who for who in leader.waiting()):
            leader.send("dear")
        leader.send("ann")
        leader.step()
    assert not leader.refused


def test_commands_bypass_the_queue_only_if_it_would_release_all_of_them_at_once():
    leader = Leader({"slow": 5.0})
    for who in ("ann", "slow"):
        leader.send(who)
        leader.finish()

    def bypasses(*senders, space="chat"):
        arrived = [((NodeId("n1"), number), [command(number, who, space)]) for number, who in enumerate(senders)]
        return leader.admission.lets_through(arrived, LogIndex(2))

    assert not bypasses("ann", "slow")
    assert not bypasses("ann", space="unknown")
    assert not bypasses(*["ann"] * 4_000), "more than a slice"
    for index in (3, 4):
        assert bypasses(*["ann"] * 2_000)
        leader.admission.record_proposed(LogIndex(index))
    assert not bypasses("ann"), "the log has more than a slice of unapplied work"


def test_no_command_bypasses_a_queued_one():
    leader = Leader()
    leader.send("ann")
    leader.finish()
    leader.send("ann")
    assert not leader.admission.lets_through([((NodeId("n1"), 1), [command(2, "ann")])], LogIndex(1))


BURST_MS = 0.4
"""The cost of one command of a burst."""
PORTION = math.ceil(PORTION_MS / BURST_MS)


@pytest.fixture
def bursting(monkeypatch):
    monkeypatch.setattr(FIBERS, "enabled", True)
    leader = Leader({"greedy": BURST_MS})
    leader.send("greedy")
    leader.finish()
    return leader


def largest_batch_of_a_burst(leader):
    arrived = [((NodeId("n1"), 1), [command(number, "greedy")]) for number in range(2 * PORTION)]
    bypasses = leader.admission.lets_through(arrived, LogIndex(len(leader.entries)))
    leader.send("greedy", 10 * PORTION)
    leader.finish()
    largest = max(map(len, leader.entries))
    assert bypasses == (largest > PORTION)
    return largest


def other_principal(leader):
    leader.send("ann")
    leader.finish()


def other_space(leader):
    """Its shard is calm, and so charges nobody."""
    for space in ("chat", "shop"):
        leader.scheduler.lane.note_cheap((space, "lobby"), leader.now_ms)


def reader(leader):
    leader.scheduler.note_read("chat", "ann@acme", leader.now_ms)


@pytest.mark.parametrize("neighbour", [other_principal, other_space, reader])
def test_a_burst_gets_small_batches_only_while_the_node_has_other_clients(bursting, neighbour):
    neighbour(bursting)
    assert largest_batch_of_a_burst(bursting) == PORTION
    bursting.now_ms += ACTIVE_MS
    assert largest_batch_of_a_burst(bursting) == 10 * PORTION


def test_portions_grow_although_an_entry_costs_much_more_than_a_command(bursting):
    bursting.entry_ms = 2.0
    for _ in range(5):
        bursting.send("cheap")
        bursting.finish()
    reader(bursting)
    bursting.send("cheap", 200)
    bursting.finish()
    assert max(map(len, bursting.entries)) >= (PORTION_MS - 2.0) / 0.05 / 2


def test_the_documents_and_reads_of_a_lone_client_are_not_its_neighbours(bursting):
    bursting.scheduler.note_read("chat", "greedy@acme", bursting.now_ms)
    for key in "abc":
        bursting.scheduler.lane.note_cheap(("chat", key), bursting.now_ms)
    assert largest_batch_of_a_burst(bursting) == 10 * PORTION


def test_many_clients_with_few_commands_each_share_a_large_batch(bursting):
    other_principal(bursting)
    for user in range(100):
        bursting.send(f"u{user}", 3)
    bursting.finish()
    assert len(bursting.entries[-1]) == 300


def make_job(key: str, number: int = 0) -> Job:
    return Job(LogCommand(CommandKind.ALARM, "chat", key, "", b"", TIME_PRINCIPAL, b"", 0, 0, b""), number)


@pytest.mark.parametrize("seed", seeds(range(4)))
def test_each_command_leaves_once_and_in_order_whatever_it_has_to_wait_for(seed: int):
    rng, scheduler, stream = random.Random(seed), Scheduler(), (NodeId("n1"), 1)
    admission, queued = Admission(scheduler, ShardId(1)), defaultdict(list)
    cost = scheduler.cost_of(("chat", CommandKind.SEND, ""))

    def name_flow(item):
        return (item.command.key, "") if isinstance(item, Job) else (item.key, item.principal)

    for now_ms in range(0, 8_000, 20):
        if now_ms < 3_000:
            item = Operation(now_ms, Kind.SEND, "chat", rng.choice("ab"), rng.choice(["ann@acme", "bob@acme"]))
            items = [item, replace(item, id=now_ms + 1, key=rng.choice("ab")), make_job(rng.choice("ab"))]
            admission.add([(stream, items[:2])], now_ms, items[2:])
            for item in items:
                queued[name_flow(item)].append(item)
        assert admission.commands == sum(len(items) for (_, who), items in queued.items() if who)

        jobs, arrived = admission.take(now_ms)
        taken, waits, waiting = [*jobs, *[each for _, operations in arrived for each in operations]], {}, []
        fitting = rng.randrange(len(taken) + 1) if rng.random() < 0.3 else len(taken)
        for item in taken[:fitting]:
            if name_flow(item) not in waits and rng.random() < 0.2:
                reasons = [
                    Wait(NEXT_ENTRY),
                    Wait(name_flow(item), now_ms + 50),
                    Wait(cost, cost=cost),
                    Wait(SLOW_LANE, cost=cost),
                ]
                waits[name_flow(item)] = rng.choice(reasons)
            if name_flow(item) in waits:
                waiting.append((stream, item, waits[name_flow(item)]))
            else:
                assert queued[name_flow(item)].pop(0) is item
        left = [(stream, [each]) for each in taken[fitting:] if not isinstance(each, Job)]
        admission.put_back(left, now_ms, jobs[fitting:])
        admission.postpone(waiting, now_ms)
        admission.record_applied(now_ms, 0.0, ["chat"])
        for each in scheduler.handlers.values():
            each.finish(now_ms, 4, applied=True)

    assert not any(queued.values())
    assert (admission.at_rest, admission.deadline_ms) == (True, math.inf)
    assert not any(each.waiting for each in scheduler.handlers.values())


def test_a_suspended_command_is_overtaken_only_by_those_for_other_documents():
    leader, stream = Leader(), (NodeId("n1"), 1)
    admission, other = leader.admission, replace(command(3, "ann"), key="hall")
    admission.postpone([(stream, command(1, "ann"), Wait("backoff", leader.now_ms + 500))], leader.now_ms)
    admission.add([(stream, [command(2, "ann"), other])], leader.now_ms)
    assert admission.take(leader.now_ms).arrived == [(stream, [other])]
    assert (admission.ready(LogIndex(0)), admission.deadline_ms, admission.at_rest) == (False, leader.now_ms + 500, False)

    admission.end_backoffs()
    assert [each.id for _, operations in admission.take(leader.now_ms).arrived for each in operations] == [1, 2]


def test_a_backlog_that_is_partly_suspended_loses_its_newest_commands():
    leader = Leader()
    stream = (NodeId("n1"), 1)
    admission = leader.admission
    other = replace(command(300, "ann"), key="hall")
    admission.postpone([(stream, command(number, "ann"), Wait(NEXT_ENTRY)) for number in range(150)], leader.now_ms)
    admission.add([(stream, [other, *[command(number, "ann") for number in range(150, 300)]])], leader.now_ms)
    admission.refuse(leader.now_ms)
    for _ in range(8):
        admission.record_applied(leader.now_ms, 0.0, [])

    refused = admission.refuse(leader.now_ms + PATIENCE_MS)
    assert [each.operation.id for each in refused] == list(range(199, 300))
    assert admission.commands == 200
    assert [each.id for _, operations in admission.take_all().arrived for each in operations if each != other] == [*range(199)]


def test_cheap_background_commands_fill_their_window_and_expensive_ones_are_left_to_the_slow_lane():
    scheduler = Scheduler()
    admission, cost = Admission(scheduler, ShardId(1)), scheduler.cost_of(("chat", CommandKind.ALARM, ""))
    cost.record("slow", TIME_PRINCIPAL, 0.0, SLICE_MS)
    for _ in range(3):
        cost.finish(0.0, 1, applied=True)
    jobs = [make_job(key) for key in ("a", "slow", "slow", "b", "b", "c")]
    admission.add([], 0.0, jobs)
    assert (admission.take(0.0).jobs, list(cost.waiting), admission.deadline_ms) == (jobs[:4], [1], cost.reopens_ms)
    assert (admission.take_all().jobs, cost.waiting, admission.deadline_ms) == (jobs[4:], {}, math.inf)


@pytest.mark.parametrize(("took_ms", "alert_ms"), [(SLOW_MS - 1, 0), (SLOW_MS, ALERT_MS)])
def test_after_a_slow_entry_no_command_bypasses_the_queue_for_a_while(took_ms: float, alert_ms: float):
    admission = Admission(Scheduler(), ShardId(1))
    assert admission.calm(0.0)
    admission.record_applied(100.0, took_ms, [])
    assert (admission.calm(99.0 + alert_ms), admission.calm(100.0 + alert_ms)) == (not alert_ms, True)


@pytest.mark.parametrize(
    ("entries", "passed_ms", "sheds"), [(8, PATIENCE_MS, True), (7, 9e3, False), (8, PATIENCE_MS - 1, False)]
)
def test_a_lasting_overload_sheds_the_newest_commands_of_the_longest_queues(entries: int, passed_ms: float, sheds: bool):
    """Commands of unknown cost count as 10 ms each, so 200 may wait."""
    leader = Leader()
    ann, bob, cleo = leader.send("ann", 70), leader.send("bob", 33), leader.send("cleo", 101, "shop")
    assert not leader.admission.refuse(leader.now_ms)
    for _ in range(entries):
        leader.admission.record_applied(leader.now_ms, 0.0, [])

    refused = leader.admission.refuse(leader.now_ms + passed_ms)
    assert {one.operation.id for one in refused} == ({*ann[-3:], cleo[-1]} if sheds else set())
    assert [one.retry_after_ms for one in refused] == ([2_010, 2_020, 2_030, 2_040] if sheds else [])
    assert leader.admission.commands == len(ann + bob + cleo) - len(refused)


def test_a_few_commands_stay_queued_however_expensive_they_are():
    leader = Leader({"dear": 5_000.0})
    leader.send("dear")
    leader.finish()
    numbers = leader.send("dear", COMMANDS_KEPT + 1)
    leader.admission.refuse(leader.now_ms)
    for _ in range(8):
        leader.admission.record_applied(leader.now_ms, 0.0, [])
    assert [one.operation.id for one in leader.admission.refuse(leader.now_ms + PATIENCE_MS)] == numbers[-1:]


def test_an_overflow_spares_the_commands_of_the_cluster(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("cluster.shard.proposals.admission.COMMANDS_MAX", 1)
    leader = Leader()
    operations = [replace(command(9, ""), principal="cluster@moot")] * 2
    leader.admission.add([((NodeId("n1"), 1), operations)], leader.now_ms)
    numbers = leader.send("ann") + leader.send("bob", space="shop")
    assert sorted(one.operation.id for one in leader.admission.refuse(leader.now_ms)) == numbers


@pytest.mark.parametrize(("each_ms", "count"), [(10.0, 4), (11.0, 3), (1.0, 40), (0.5, 320)])
def test_an_entry_holds_one_slice_and_the_log_little_more(each_ms: float, count: int):
    leader = Leader()
    leader.shares.charge(leader.now_ms, each_ms, {("chat", "ann@acme"): (1, 0)})
    leader.admission.record_proposed(LogIndex(1))  # commands that have bypassed the queue count for nothing
    leader.send("ann", 1_000)
    for index in (1, 2):
        assert leader.admission.ready(LogIndex(0))
        assert sum(len(operations) for _, operations in leader.admission.take(leader.now_ms).arrived) == count
        leader.admission.record_proposed(LogIndex(index))
    leader.admission.record_proposed(LogIndex(3))
    assert (leader.admission.ready(LogIndex(0)), leader.admission.ready(LogIndex(1))) == (False, True)


@pytest.mark.parametrize("space", ["chat", "own"])
def test_an_overflow_sheds_the_longest_queue_whatever_its_senders_have_used(space, monkeypatch):
    leader = Leader({"early": 10.0})
    leader.send("early", 100, space)
    leader.finish()

    monkeypatch.setattr("cluster.shard.proposals.admission.COMMANDS_MAX", 1_000)
    leader.costs["flood"] = 0.1
    leader.send("flood", 100)
    leader.finish()
    leader.send("early", space=space)
    newest = leader.send("flood", 1_000)[-1:]

    assert [one.operation.id for one in leader.admission.refuse(leader.now_ms)] == newest


def test_the_space_with_the_longest_queue_loses_first_and_of_equal_queues_the_newest(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("cluster.shard.proposals.admission.COMMANDS_MAX", 4)
    leader = Leader()
    leader.send("cleo", space="shop")
    newest = [leader.send(who) for who in ("ann", "bob", "bob", "ann")][-1]
    assert [one.operation.id for one in leader.admission.refuse(leader.now_ms)] == newest

    leader.admission.take_all()
    assert leader.admission.commands == 0


def test_commands_that_wait_for_the_slow_lane_count_with_their_known_cost():
    leader, cost = Leader(), HandlerCost()
    cost.record("lobby", "ann@acme", leader.now_ms, 400.0)
    waiting = [((NodeId("n1"), 1), command(number, "ann"), Wait(SLOW_LANE, cost=cost)) for number in range(6)]
    leader.admission.postpone(waiting, leader.now_ms)
    leader.admission.refuse(leader.now_ms)
    for _ in range(8):
        leader.admission.record_applied(leader.now_ms, 0.0, [])
    refused = leader.admission.refuse(leader.now_ms + PATIENCE_MS)
    assert [(one.operation.id, one.retry_after_ms) for one in refused] == [(5, 2_400)]


@pytest.mark.parametrize(("took_ms", "pace"), [(0.5, 1), (25.0, 4), (5.0, 10)])
def test_the_wait_is_estimated_at_the_pace_of_recent_entries(took_ms: float, pace: int):
    """Each entry takes 100 ms to commit and apply. The pace is capped, and tiny entries do not count."""
    leader = Leader()
    leader.send("ann", 210)
    leader.admission.refuse(leader.now_ms)
    for _ in range(8):
        leader.now_ms += 100
        leader.admission.record_applied(leader.now_ms, took_ms, [])
    refused = leader.admission.refuse(leader.now_ms)
    assert (leader.admission.commands, refused[0].retry_after_ms) == (200 // pace, WAIT_MS_MAX + 10 * pace)


@pytest.mark.parametrize("paused_ms", [0.0, 50.0, 95.0])
def test_pauses_do_not_change_how_many_commands_may_wait(paused_ms: float):
    """Each entry is 100 ms of work, of which a part is done after the entry's apply has returned."""
    leader = Leader()
    leader.send("ann", 210)
    leader.admission.refuse(leader.now_ms)
    for _ in range(8):
        leader.now_ms += 100
        leader.admission.record_resumed(paused_ms)
        leader.admission.record_applied(leader.now_ms, 100 - paused_ms, [])
    refused = leader.admission.refuse(leader.now_ms)
    assert (leader.admission.commands, refused[0].retry_after_ms) == (200, WAIT_MS_MAX + 10)


def test_two_senders_with_equal_usage_share_an_entry():
    leader = Leader()
    leader.send("ann", 9)
    leader.send("bob", 9)
    taken = leader.admission.take(leader.now_ms).arrived
    assert [operations[0].principal for _, operations in taken] == ["ann@acme", "bob@acme"] * 2


@pytest.mark.parametrize(("each_ms", "count", "bypasses"), [(0.5, 320, True), (0.5, 321, False), (1.0, 1, False)])
def test_at_most_one_slice_of_cheap_commands_bypasses_the_queue(each_ms: float, count: int, bypasses: bool):
    leader = Leader()
    leader.shares.charge(leader.now_ms, each_ms, {("chat", "ann@acme"): (1, 0)})
    assert leader.admission.lets_through([((NodeId("n1"), 1), [command(0, "ann")] * count)], LogIndex(0)) == bypasses


def test_a_queue_exactly_at_its_limits_is_not_shed():
    leader = Leader()
    halves = [replace(command(0, "ann"), payload=bytes(PAYLOADS_BYTES_MAX // 2))] * 2
    for _ in range(2):  # emptying the queue resets its size
        leader.admission.add([((NodeId("n1"), 1), halves)], leader.now_ms)
        leader.send("ann", 198)
        for _ in range(2):
            assert not leader.admission.refuse(leader.now_ms)
            leader.now_ms += PATIENCE_MS
            for _ in range(8):
                leader.admission.record_applied(leader.now_ms, 0.0, [])
        leader.admission.take_all()


@pytest.mark.parametrize("pause", [None, "empty", "short"])
def test_patience_starts_over_when_an_overload_is_interrupted(pause: str | None):
    leader = Leader()
    admission = leader.admission
    leader.send("ann", 201)
    admission.refuse(leader.now_ms)
    for _ in range(8):
        admission.record_applied(leader.now_ms, 0.0, [])

    if pause is not None:
        admission.take_all()
        if pause == "empty":
            admission.record_applied(leader.now_ms, 0.0, [])
        else:
            admission.refuse(leader.now_ms + LOOK_MS)
        leader.send("ann", 201)
    assert len(admission.refuse(leader.now_ms + PATIENCE_MS)) == (pause is None)


def test_the_queue_is_measured_only_at_intervals():
    leader = Leader()
    leader.send("ann", 201)
    leader.admission.refuse(leader.now_ms)
    for _ in range(8):
        leader.admission.record_applied(leader.now_ms, 0.0, [])

    for passed_ms, shed in (PATIENCE_MS, 1), (LOOK_MS - 1, 0), (1, 2):
        leader.now_ms += passed_ms
        assert len(leader.admission.refuse(leader.now_ms)) == shed
        leader.send("ann")


def test_the_guessed_cost_halves_with_each_entry_until_the_queue_is_empty():
    def take():
        return sum(len(operations) for _, operations in leader.admission.take(leader.now_ms).arrived)

    leader = Leader()
    leader.send("ann", 100)
    for count in 4, 8, 16:
        assert take() == count
        leader.admission.record_applied(leader.now_ms, 0.0, ["chat"])

    leader.admission.take_all()
    leader.admission.record_applied(leader.now_ms, 0.0, ["chat"])
    leader.send("ann", 100)
    assert take() == 4


@pytest.mark.parametrize("reason", ["next entry", "viewers", "time"])
def test_a_suspended_command_resumes_with_the_event_that_it_waits_for(reason: str):
    admission, document = Admission(Scheduler(), ShardId(1)), ("chat", "lobby")
    wait = {"next entry": Wait(NEXT_ENTRY), "viewers": Wait(document), "time": Wait("backoff", 500.0)}[reason]
    events = {
        "next entry": lambda: admission.record_applied(0.0, 0.0, []),
        "viewers": lambda: admission.resume(document),
        "time": lambda: admission.wake(500.0),
    }
    admission.postpone([((NodeId("n1"), 1), command(1, "ann"), wait)], 0.0)
    for event in sorted(events, key=reason.__eq__):
        events[event]()
        assert admission.ready(LogIndex(0)) == (event == reason)


def test_requeued_commands_precede_newer_ones_when_the_queue_is_emptied():
    leader = Leader()
    leader.send("ann", 2)
    leader.admission.put_back(
        [((NodeId("n1"), 1), [command(-3, "bob"), command(-2, "cleo"), command(-1, "ann")])], leader.now_ms
    )
    assert [each.id for _, operations in leader.admission.take_all().arrived for each in operations] == [-3, -2, -1, 0, 1]


def test_an_overflow_takes_turns_between_the_principals_with_the_most_commands(monkeypatch) -> None:
    monkeypatch.setattr("cluster.shard.proposals.admission.COMMANDS_MAX", 4)
    leader = Leader()
    for who in "ann", "bob":
        leader.send(who, 4)
    refused = leader.admission.refuse(leader.now_ms)
    assert Counter(each.operation.principal for each in refused) == {"ann@acme": 2, "bob@acme": 2}
