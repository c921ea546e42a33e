"""A model shard for client tests: real leader checks, apply logic and checkpoints, with a list in place of Raft.

It checks invariants at each reply: no write executes twice, receives another write's response, or fails with KEY_REUSED, and no
executed write is permanently rejected.
"""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

import msgspec

from cluster.documents.runtime import DELETE_CHANNEL, Code, Invocation, Limits, Outcome, Settings
from cluster.errors import InvalidPayload, TooLarge
from cluster.foundation.session.operations import Failure, Operation, Reply
from cluster.ids import DocumentId, Principal
from cluster.shard.apply.answers import Origin
from cluster.shard.apply.upgrades import QUORUM_WAIT_MS
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.code.deployments import Deployment, Space
from cluster.shard.model.entries import LogCommand
from cluster.shard.model.usage import Lease
from cluster.shard.system.program import bundle_hash
from tests.node.core.tally import BUNDLE, TallyInstance, TallyLoader, TallyProgram
from tests.shard.parts import STREAM, TALLY, Parts

WINDOW, SESSIONS_MAX = 4, 6
BUNDLES = (BUNDLE, b"tally 2 sorts", b"tally 3 strict", b"tally 4 sorts broken", b"tally 5 strict broken", b"tally 6 native")
"""Code that spells `tags` otherwise, as a datetime does what was a text; code that refuses odd amounts; upgrades that fail;
code that needs a quorum of nodes that have compiled it."""
_NATIVE = bundle_hash(BUNDLES[-1])
LOST = Failure("UNAVAILABLE", "", True, "unknown")
_SETTINGS = Settings(session_window=WINDOW, sessions_max=SESSIONS_MAX, keys_max=2)


class Payload(msgspec.Struct, forbid_unknown_fields=True):
    amount: int = 0
    refused: bool = False
    tags: list[int] = []


class _Instance(TallyInstance):
    def __init__(self, shard: Shard) -> None:
        super().__init__([], lambda: False)
        self._shard = shard

    def admits(self, who: Principal, channel: str = "") -> bool:
        return not self._shard.shut

    def run(self, invocation: Invocation) -> Outcome:
        if self._shard.shut:
            return Outcome(Code.DENIED, b"{}")
        if invocation.channel != DELETE_CHANNEL and b'"refused":true' in invocation.payload:
            return Outcome(Code.REFUSED, b'{"name":"No","message":"no","arguments":{}}')
        return Outcome(Code.OK, b"null", b"1", 1, 16, 1)


class _Program(TallyProgram):
    def __init__(self, bundle: bytes, shard: Shard) -> None:
        super().__init__(bundle, lambda: False)
        self.settings_now, self._bundle, self._shard = _SETTINGS, bundle, shard

    def check(self, channel: str, payload: bytes) -> bytes:
        try:
            value = msgspec.json.decode(payload, type=Payload)
        except msgspec.DecodeError as error:
            raise InvalidPayload(str(error)) from error
        if b"strict" in self._bundle and value.amount % 2:
            raise InvalidPayload("the amount is odd")
        if b"sorts" in self._bundle:
            value.tags.sort()
        return msgspec.json.encode(value)

    def check_sent(self, channel: str, payload: bytes, limits: Limits | None = None) -> bytes:
        if self._shard.limited and payload.endswith(b" "):
            raise TooLarge("reading this takes too many steps", limit="steps_max")
        return self.check(channel, payload)

    def new(self, document: DocumentId) -> TallyInstance:
        return _Instance(self._shard)

    def load(self, document: DocumentId, state: bytes) -> TallyInstance:
        return _Instance(self._shard)


@dataclass
class Attempt:
    """One attempt to send a write.

    ticket: the ticket of the write.
    answer: the callback that receives the reply.
    """

    ticket: int
    operation: Operation
    answer: Callable[[Reply], None] = lambda reply: None


def is_outcome(failure: Failure | None) -> bool:
    """Whether the document's code has answered."""
    return failure is None or failure.reason == "HANDLER_REFUSED" or "consumed" in failure.details


class Shard(TallyLoader):
    """A model shard that uses a list in place of Raft.

    log: the uncommitted entries.
    refused: the rejections that wait until leadership is confirmed.
    ran: the first reply to each write that the documents accepted, in order.
    shut: whether gates deny all principals.
    limited: whether large payloads exceed the step limit.
    compiled: whether a new leader has learned which code the other replicas have.
    """

    def __init__(self) -> None:
        self.shut = self.limited = self.compiled = False
        self.parts = Parts(loader=self)
        for bundle in BUNDLES[1:]:
            self.parts.store_code(bundle)
        self.spaces = [Space("tally", TALLY, 1, "operator@moot", 0)]
        self.log: deque[tuple[list[Origin], list[LogCommand]]] = deque()
        self.refused: deque[Operation] = deque()
        self.ran: dict[int, Reply] = {}
        self._attempts: list[Attempt] = []
        self._owners: dict[tuple[str, int, int], int] = {}
        self._numbers: dict[int, tuple[bytes, int]] = {}
        self.parts.apply(self.parts.create("a"), self.parts.create("b"))

    def load(self, bundle: bytes) -> TallyProgram:
        return _Program(bundle, self)

    def take(self, attempts: list[Attempt]) -> None:
        """These arrive at the leader together."""
        first = len(self._attempts)
        self._attempts += attempts
        self._propose([msgspec.structs.replace(each.operation, id=id) for id, each in enumerate(attempts, first)])

    def _propose(self, operations: list[Operation]) -> None:
        arrived = [(STREAM, operations)]
        while arrived:
            turn = ReadyBuilder()
            made = self.parts.batcher.make_entries(arrived, self.parts.now_ms, turn)
            self.log += [(origins, commands) for _, origins, commands in made.entries]
            self.refused += [operation for _, operation in made.refused]
            for reply in turn.replies.get(STREAM, ()):
                self._reply(reply.id, reply)
            arrived = made.left

    def commit(self, *, heard: bool = True) -> None:
        """Apply the next entry. heard: whether its replies find their way."""
        origins, commands = self.log.popleft()
        replies = self.parts.apply(*commands)
        self.parts.batcher.forget_creations(commands)
        for (stream, id), reply in zip(origins, replies, strict=True):
            if stream == STREAM:
                self._reply(id, reply, heard=heard)

    def confirm(self) -> None:
        """A round of heartbeats is over."""
        for _ in range(len(self.refused)):
            operation = self.refused.popleft()
            if (reply := self.parts.batcher.refusal_of(operation)) is None:
                self._propose([operation])
            else:
                self._reply(operation.id, reply)

    def settle(self) -> None:
        """Answer everything."""
        while self.log or self.refused:
            self.commit() if self.log else self.confirm()

    def elect(self, kept: int, behind: int) -> None:
        """Another replica leads, from its records. kept: entries that it has. behind: deployments that it does not know."""
        for _ in range(min(kept, len(self.log))):
            self.commit(heard=False)
        lost = [id for origins, _ in self.log for stream, id in origins if stream == STREAM]
        for id in lost + [operation.id for operation in self.refused]:
            self._attempts[id].answer(Reply(0, failure=LOST))
        self.log.clear()
        self.refused.clear()
        before = self.parts
        before.save_all()
        self.parts = Parts(before.engine, loader=self)
        clock = itertools.count(0.0, QUORUM_WAIT_MS).__next__  # the leader waits for reports once
        self.parts.batcher.upgrades._compiled = lambda code: self.compiled or code != _NATIVE
        self.parts.batcher.upgrades._clock = clock
        self.compiled = False
        self.parts.index, self.parts.now_ms = before.index, before.now_ms
        self._learn(max(1, len(self.spaces) - behind))

    def deploy(self, bundle: bytes) -> None:
        self.spaces.append(self.spaces[-1].with_deployment(Deployment(bundle_hash(bundle), 1, "operator@moot", 0)))
        self._learn(len(self.spaces))

    def _learn(self, count: int) -> None:
        self.parts.metadata.absorb(ClusterMetadata(count, None, (self.spaces[count - 1],)))

    def toggle_balance(self) -> None:
        """It is used up, or paid again."""
        leases = self.parts.usage.leases
        if leases.pop("tally", None) is None:
            lease = leases["tally"] = Lease()
            lease.limited, lease.empty_at = True, 0

    def _reply(self, id: int, reply: Reply, *, heard: bool = True) -> None:
        attempt, failure = self._attempts[id], reply.failure
        first = self.ran.get(attempt.ticket)
        if is_outcome(failure):
            place = (attempt.operation.key, reply.epoch, reply.index)
            assert self._owners.setdefault(place, attempt.ticket) == attempt.ticket, "a write got the answer of another one"
            first = self.ran.setdefault(attempt.ticket, reply)
            assert (first.epoch, first.index) == place[1:], "a write ran twice"
        else:
            assert failure is not None
            assert failure.reason != "KEY_REUSED", "a faithful client was told KEY_REUSED"
            if first is not None and first.failure is None and not failure.retryable and failure.applied == "no":
                assert not self._is_repeat(attempt), f"a write that has run was told {failure.reason}"
        if first is reply:
            self._numbers[attempt.ticket] = (attempt.operation.session, attempt.operation.sequence)
        attempt.answer(reply if heard else Reply(0, failure=LOST))

    def _is_repeat(self, attempt: Attempt) -> bool:
        """Whether it has the number under which its write ran. A late copy may have an earlier one."""
        return self._numbers[attempt.ticket] == (attempt.operation.session, attempt.operation.sequence)
