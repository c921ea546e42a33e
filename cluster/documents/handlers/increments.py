"""The message that carries the coalesced tally increments of many clients, and its result.

The document checks each principal against its gate and the tally's policy, and adds the sum of the allowed increments.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct

from cluster.documents import canonical_json
from cluster.documents.state.values.tally import ADDED_MAX
from cluster.errors import InvalidPayload
from cluster.ids import Principal

ADDERS_MAX: Final = 512
"""The maximum number of principals in one message."""
NOT_ASKED: Final = {"by": "budget"}
"""The denial for a principal that was not checked because the message ran out of budget. Its increment can be retried."""


class IncrementBatch(Struct, frozen=True):
    """A batch of increments to one tally, sent as one message on the built-in channel `ADDED_CHANNEL`.

    by: the amount that each principal adds.
    """

    tally: str
    by: dict[str, int]


class IncrementResult(Struct, frozen=True):
    """The result of a batch of tally increments.

    value: the tally's new value, or None if all principals were denied.
    denied: the denied principals, each with the reason in the format of `Outcome.answer`.
    """

    value: int | str | None
    denied: dict[str, dict[str, str]]


_decode = msgspec.json.Decoder(IncrementBatch).decode
decode_added = msgspec.json.Decoder(IncrementResult).decode


def encode_additions(additions: IncrementBatch) -> bytes:
    """Encode a batch of increments as canonical JSON."""
    return canonical_json.encode({"by": additions.by, "tally": additions.tally})


def decode_additions(payload: bytes) -> IncrementBatch:
    """Decode and validate a batch of increments. Raises InvalidPayload or InvalidName."""
    try:
        additions = _decode(payload)
    except msgspec.DecodeError as error:
        raise InvalidPayload(f"invalid tally increments: {error}") from None
    amounts = additions.by.values()
    if not 1 <= len(amounts) <= ADDERS_MAX or min(amounts) < 1 or sum(amounts) > ADDED_MAX:
        raise InvalidPayload(f"a batch must have 1 to {ADDERS_MAX} positive increments that total at most {ADDED_MAX}")
    for who in additions.by:
        Principal.parse(who)
    return additions


def encode_added(value: bytes, denied: dict[str, bytes]) -> bytes:
    """Encode an `IncrementResult` result from values that are already JSON."""
    refusals = b",".join([b"%b:%b" % (canonical_json.encode(who), why) for who, why in denied.items()])
    return b'{"denied":{%b},"value":%b}' % (refusals, value)
