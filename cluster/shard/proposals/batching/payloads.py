"""Validates the payloads of operations against their schemas, and bounds the work that large ones cause in a step."""

from __future__ import annotations

from contextlib import suppress

from cluster.documents.canonical_json import estimate_values
from cluster.documents.execution.expanded_input import small_bytes
from cluster.errors import (
    Overloaded,
    PermissionDenied,
    RejectedError,
)
from cluster.foundation.empty import NO_ENTRIES
from cluster.foundation.session.claims import IDENTIFY_CHANNEL
from cluster.foundation.session.failures import error_of, failure_of
from cluster.foundation.session.operations import Failure, Kind, Operation
from cluster.ids import Principal
from cluster.shard.apply.answers import DENIED_BY
from cluster.shard.apply.drafts import NO_PARAMETERS
from cluster.shard.model.failures import settle_reads
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.proposals.batching.dependencies import BatcherDependencies
from cluster.shard.proposals.batching.duplicates import has_run
from cluster.shard.proposals.batching.recognizer import recognizer_of
from cluster.shard.proposals.batching.validations import Inputs, Validations, validate
from cluster.shard.scheduling.clearances import NEXT_STEP, Clearances

DECODED_AT_ONCE = 16 * 1024
"""The number of payload values that one step may decode, which the last payload may exceed. This takes a few milliseconds, or
tens if many values are lists. Every `BYTES_OF_VALUE` bytes of a string count as one value.
"""

BYTES_OF_VALUE = 512

BYTES_OF_DEFAULT = 16
"""The typical size of a default that validation adds to a payload, with its name."""

REFUSALS_KEPT = 16
"""The number of large payloads whose rejection is cached until leadership is confirmed. Any others are decoded twice."""

_SEND = Kind.SEND.value


class PayloadChecks:
    """The validation of payloads for one shard's leader."""

    __slots__ = ("_cache", "_clearances", "_decoded", "_now_ms", "_refused", "_shared", "validations")

    def __init__(self, cache: DocumentCache, shared: BatcherDependencies) -> None:
        self._cache = cache
        self._shared = shared
        self.validations = Validations()
        self._clearances: Clearances | None = None
        self._now_ms = 0
        self._decoded = 0
        """The estimated number of values that this step has decoded from large payloads."""
        self._refused: dict[tuple[bytes, str, bytes], Failure] = NO_ENTRIES
        """Validation errors of large payloads by (code hash, channel, payload), cached until the rejection is final."""

    def begin_step(self, now_ms: int, clearances: Clearances | None) -> None:
        self._now_ms = now_ms
        self._clearances = clearances
        self._decoded = 0

    def end_step(self) -> None:
        self._clearances = None

    def reset(self) -> None:
        """Forget the cached errors, because leadership has ended."""
        self._refused = NO_ENTRIES

    @property
    def is_spent(self) -> bool:
        """Whether this step has decoded as much as it may."""
        return self._decoded >= DECODED_AT_ONCE

    def check(self, operation: Operation, channel: str, code_hash: bytes, *, may_pause: bool = False) -> bytes:
        """See `Leader.check_payload`. may_pause: whether the validation may pause although the document does not exist."""
        payload = operation.payload or NO_PARAMETERS
        program = self._shared.programs.get(code_hash)
        if len(payload) < small_bytes(program, channel):
            return recognizer_of(program, channel)(payload) or program.check_sent(channel, payload)

        if operation.kind == _SEND and channel != IDENTIFY_CHANNEL:  # its handler replaces the gate
            self._check_admitted(operation, channel, code_hash)
        cache_key = (code_hash, channel, payload)
        refused = self._refused.pop(cache_key, None)
        if refused is not None:
            raise error_of(refused)

        limits = self._shared.metadata.settings.limits.get(operation.space)
        try:
            canonical = self._validate(operation, Inputs(program, channel, payload, limits), may_pause)
        except RejectedError as error:
            if len(self._refused) < REFUSALS_KEPT:
                self._refused = {**self._refused, cache_key: failure_of(error)}
            raise
        self._decoded += max(0, len(canonical) - len(payload)) // BYTES_OF_DEFAULT
        return canonical

    def _validate(self, operation: Operation, inputs: Inputs, may_pause: bool) -> bytes:
        """Return the canonical form of a large payload. Raises MustWait if its validation has paused."""
        name = (operation.space, operation.key)
        scheduler = self._shared.scheduler
        if id(operation) not in self.validations.paused:
            self.count_decoded(inputs.payload)
        if self._clearances is None:
            return validate(inputs)
        live = self._cache.find(*name)
        # A creation on first use is repeated in every attempt while the gate refuses it, so its message must not wait.
        if not may_pause and (live is None or not live.alive):
            return validate(inputs)

        began_ms = scheduler.clock()
        if (canonical := self.validations.advance(operation, inputs)) is not None:
            return canonical
        now_ms = scheduler.clock()
        scheduler.shares.charge_one(operation.space, operation.principal, now_ms, scheduler.charged_ms(now_ms - began_ms))
        self._decoded += DECODED_AT_ONCE  # one slice per step
        raise self._clearances.must_wait(name, operation.principal, NEXT_STEP)

    def count_decoded(self, payload: bytes) -> None:
        """Add a cheap estimate of this payload's decoding cost to the step's total."""
        self._decoded += estimate_values(payload) + len(payload) // BYTES_OF_VALUE

    def _check_admitted(self, operation: Operation, channel: str, code_hash: bytes) -> None:
        """Raise PermissionDenied if the document does not admit the sender.

        The gate is also checked at apply time, but an unauthorized client must not be able to make the node decode a large
        payload.
        """
        live = self._cache.find(operation.space, operation.key)
        if live is None or live.instance is None or live.code_hash != code_hash:
            return  # different code may have a different gate
        who = Principal.parse(operation.principal)
        instance = live.instance
        with suppress(Overloaded), self._shared.scheduler.inline(operation.space):  # a slow gate is left to apply
            if instance.admits(who, channel) or has_run(self._cache, operation):
                return
            settle_reads(self._shared.on_failure, self._shared.usage, live, who, self._now_ms)
            if instance.admits(who):
                raise PermissionDenied(DENIED_BY["allow"], by="allow")
            raise PermissionDenied(DENIED_BY[""])
