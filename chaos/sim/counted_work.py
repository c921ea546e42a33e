"""A phase that bounds the work that requests may cause. Some seeds run it after convergence.

Members of a `club` document write rows and scroll through a window of them, while unauthorized clients send large messages. The
document's history is then read page by page. Simulated time says nothing about cost, so the phase counts the work itself:

- The payload of a denied message is never decoded.
- The row policy is evaluated once per row and viewer, and again only after the row is written.
- A read whose row policy is slow returns all of its rows, however many time slices it takes.
- A history page decodes at most one row more than it returns.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from chaos.checkers.violation import Violation
from chaos.sim.clients import UnaryCall
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.views.budget import FIELD_STEPS_MAX, RowPass
from cluster.documents.views.evaluator import Evaluator
from cluster.errors import PermissionDenied
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import Principal
from cluster.node.admin.context import AdminContext, EpochCache
from cluster.node.admin.spaces import documents
from cluster.shard.replica import ShardReplica

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

COUNTED: Final = 0.1
"""Share of seeds with this phase."""
SPACE, KEY = "club", "all"
OWNER: Final = "owner@sim"
VIEWERS: Final = ("ann@sim", "bob@sim")
SPENDER: Final = "cat@sim"
"""A member for whom each policy evaluation is charged so many steps that the pass is slow."""
STRANGER: Final = "stranger@elsewhere"
ROWS: Final = 12
WRITES: Final = 36
"""The total number of writes. The first `ROWS` write each row once."""
TEXT_BYTES: Final = 1_000
"""More than `canonical_json.SMALL_BYTES`, because smaller messages are decoded immediately."""
PAGE: Final = 6
ANSWERED_MS: Final = 20_000.0


def count_work(world: World) -> None:
    """Run the phase. Raises Violation."""
    _WorkBoundPhase(world).use()
    world.marks["work_counted"] += 1


@contextmanager
def _noted(place: Any, name: str, note: Callable[..., object]) -> Iterator[None]:
    """Call `note` with the arguments of each call of a function."""
    original = place.__dict__[name]

    def called(*arguments: Any) -> Any:
        note(*arguments)
        return original(*arguments)

    setattr(place, name, called)
    try:
        yield
    finally:
        setattr(place, name, original)


class _WorkBoundPhase:
    """The driver of the simulation phase that bounds the work that requests may cause.

    It sends requests to one `club` document, and counts the decoding operations and policy evaluations that they cause.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self._source = world.streams.named("counted work")
        self._open: dict[int, bool] = {}
        """The rows in order, and whether each is visible to all members."""
        self._sent: list[bytes] = []
        self._strange = 0
        """The number of unauthorized messages that were decoded."""
        self._asked: Counter[tuple[Evaluator, Principal]] = Counter()
        self._shard = world.splits.shard_map.shard_of(SPACE, KEY)
        self._first = [(replica, replica.cache.generation) for _, replica in self._replicas()]
        """The replicas that existed before the document, with the generations of their checkpoints."""

    def use(self) -> None:
        if (failure := self._ask(Kind.CREATE, OWNER, b"{}").failure) is not None:
            raise Violation("counted work", f"{SPACE}/{KEY} could not be created: {failure}")
        with ExitStack() as stack:
            stack.enter_context(_noted(DocumentProgram, "check_sent", self._decoded))
            stack.enter_context(_noted(Evaluator, "evaluate_row_policy", self._asked_policy))
            for place in range(WRITES):
                self._write(place if place < ROWS else self._source.randrange(ROWS))
                self._intrude()
                if place >= ROWS:
                    self._scroll(self._source.choice(VIEWERS))
            self._scroll(SPENDER)
        self._read_history()

    def _write(self, number: int) -> None:
        is_open = self._source.random() < 0.5
        self._sent.append(_message(number, is_open, OWNER))
        if (failure := self._ask(Kind.SEND, OWNER, self._sent[-1]).failure) is not None:
            raise Violation("counted work", f"a member's request was rejected: {failure}")
        self._open[number] = is_open

    # -- unauthorized clients ----------------------------------------------------------------------------------------

    def _intrude(self) -> None:
        failure = self._ask(Kind.SEND, STRANGER, _message(0, True, STRANGER)).failure
        if failure is None or failure.reason != PermissionDenied.reason:
            raise Violation("counted work", f"an unauthorized client received the unexpected response {failure}")
        if self._strange:
            raise Violation("counted work", "an unauthorized client's payload was decoded before the gate rejected it")

    def _decoded(self, program: DocumentProgram, channel: str, payload: bytes, *limits: object) -> None:
        self._strange += STRANGER.encode() in payload

    # -- windows -----------------------------------------------------------------------------------------------------

    def _scroll(self, who: str) -> None:
        """Read a window of the newest rows and check it."""
        count = self._source.randint(1, ROWS)
        reply = self._ask(Kind.READ, who, msgspec.json.encode({"rows": {"latest": count}}))
        if reply.failure is not None:
            raise Violation("counted work", f"a member's read was rejected: {reply.failure}")
        window = msgspec.json.decode(reply.payload)["rows"]
        shown, seen = sorted(map(int, window["rows"])), [number for number, is_open in self._open.items() if is_open]
        if (shown, window["total"]) != (sorted(seen[-count:]), len(seen)):
            raise Violation(
                "counted work", f"{who} received {shown} of {window['total']} rows instead of the last {count} of {seen}"
            )

    def _asked_policy(self, evaluator: Evaluator, policy: object, row: object, who: Principal, cost: RowPass) -> None:
        """Count policy evaluations per evaluator, because evicting a document discards its cached results."""
        if str(who) == SPENDER:
            cost.steps += 2 * FIELD_STEPS_MAX // ROWS
        if str(who) not in VIEWERS:
            return  # a viewer of another document
        self._asked[(evaluator, who)] += 1
        if self._asked[(evaluator, who)] > len(self._sent):
            raise Violation(
                "counted work", f"{len(self._sent)} rows were written, but the policy was evaluated more often for {who}"
            )

    # -- history -----------------------------------------------------------------------------------------------------

    def _read_history(self) -> None:
        """Read the retained history page by page. Nodes may have deleted the oldest commands."""
        applied = max(replica.applied for _, replica in self._replicas())
        if not self._world.run_until(self._world.now_ms + ANSWERED_MS, lambda: bool(self._witnesses(applied)), 1.0):
            raise Violation("counted work", f"no replica has run all commands of {SPACE}/{KEY}")
        node, _ = max(self._witnesses(applied), key=lambda witness: witness[1].serves)
        context = SimpleNamespace(
            core=node.core,
            engine=node.disk,
            code=SimpleNamespace(run_long=_run_long),
            histories=EpochCache(),
            read_archive=None,
        )
        request = {"document": {"space": SPACE, "key": KEY}, "epoch": 0, "limit": PAGE}
        request |= {"with_record": False, "archived": False, "before_creation": False}
        decoded: list[bytes] = []
        shown: list[Any] = []
        following, last = 0, 1
        with _noted(documents, "decode_row", decoded.append):
            while following <= last:
                page = _result_of(documents.read_history(cast(AdminContext, context), {**request, "from_index": following}))
                if len(decoded) > len(page["commands"]) + 1:
                    raise Violation(
                        "counted work",
                        f"a history page returned {len(page['commands'])} commands, but decoded {len(decoded)} rows",
                    )
                decoded.clear()
                shown += page["commands"]
                following, last = (following or page["earliest_index"]) + PAGE, page["position"]["index"]
        indexes = [command["position"]["index"] for command in shown]
        sent = [command["payload"] for command in shown if command["channel"] == "write"]
        if indexes != list(range(indexes[0], last + 1)) or sent != self._sent[len(self._sent) - len(sent) :]:
            raise Violation("counted work", f"the pages of a history that ends at {last} contain the wrong commands: {indexes}")

    def _witnesses(self, applied: int) -> list[tuple[SimulatedNode, ShardReplica]]:
        """The replicas that have run the document's commands themselves, up to entry `applied`.

        A new leader may not qualify: it may lag, or may have installed a snapshot whose history arrives later.
        """
        return [
            (node, replica)
            for node, replica in self._replicas()
            if (replica, replica.cache.generation) in self._first and replica.applied >= applied
        ]

    def _replicas(self) -> list[tuple[SimulatedNode, ShardReplica]]:
        held = [(node, node.core.replicas.get(self._shard)) for node in self._world.running()]
        return [(node, replica) for node, replica in held if replica is not None]

    # -- requests ----------------------------------------------------------------------------------------------------

    def _ask(self, kind: Kind, who: str, payload: bytes) -> Reply:
        replies: list[Reply] = []
        key = b"" if kind is Kind.READ else self._source.randbytes(16)
        channel = "write" if kind is Kind.SEND else ""
        operation = Operation(0, kind.value, SPACE, KEY, who, channel, payload, key)
        UnaryCall(self._world, self._source, operation, replies.append).start()
        self._world.run_until(self._world.now_ms + ANSWERED_MS, lambda: bool(replies), 1.0)
        if not replies:
            raise Violation("counted work", f"{SPACE}/{KEY} did not respond to {kind.name}")
        return replies[0]


def _message(number: int, is_open: bool, who: str) -> bytes:
    return msgspec.json.encode({"number": number, "open": is_open, "text": who.ljust(TEXT_BYTES)})


async def _run_long(work: Callable[[], Any]) -> Any:
    return work()


def _result_of(work: Any) -> Any:
    """Run a coroutine that never suspends."""
    try:
        work.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("it waits for something")
