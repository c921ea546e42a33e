"""Recognizes the usual valid payloads, with a decoder that is built from the types of their handler's parameters.

It only accepts: payloads that are canonical, or differ only in their spacing, the order of their members, or in having integers
for floats. `Program.check_sent` decides on every other payload, and alone produces errors.

Invariant: for an accepted payload below `small_bytes`, a recognizer returns what `Program.check_sent` would.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import lru_cache, partial
from types import GenericAlias
from typing import Annotated, Any, Final, Literal

import msgspec

from cluster.documents.api.safe_integers import safe_integers_of, unsafe_integer
from cluster.documents.canonical_json import INTEGER_MAX, SMALL_BYTES, decode, encode, has_short_numbers
from cluster.documents.declaration.channels import Channel
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import CONSTRUCT_CHANNEL, Program
from cluster.documents.state.types import OptionalType, StateType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.lists import ListType
from cluster.documents.state.values.record import RecordType
from cluster.documents.state.values.scalars import BoolType, EnumType, FloatType, IntType, LiteralType, StrType
from cluster.documents.state.values.tuples import TupleType

Recognizer = Callable[[bytes], bytes | None]
"""Returns the canonical form of a small payload, or None if it is not certain to be valid."""

DEPTH_MAX: Final = 8
TYPES_MAX: Final = 128
"""The limits on the nesting and the number of a handler's types. A record may contain itself."""

_SCALARS: Final[dict[type[StateType], Any]] = {
    StrType: str,
    BoolType: bool,
    FloatType: float,
    IntType: Annotated[int, msgspec.Meta(ge=-INTEGER_MAX, le=INTEGER_MAX)],
}


class _Unsupported(Exception):
    """Raised for a type whose canonical values no decoder can tell from the others."""


def recognizer_of(program: Program, channel: str) -> Recognizer:
    """Return the recognizer of a channel's payloads."""
    if not isinstance(program, DocumentProgram):
        return _accept_none
    found = program.recognizers.get(channel)
    if found is None:
        declared = program.channel(channel) if channel == CONSTRUCT_CHANNEL else program.declaration.channels.get(channel)
        if declared is None:  # it is not cached, because a client can send any name
            return _accept_none
        found = program.recognizers[channel] = _build(program, declared)
    return found


def _build(program: DocumentProgram, channel: Channel) -> Recognizer:
    settings = program.settings
    is_limited = settings.payload_bytes_max < SMALL_BYTES or settings.payload_depth_max < DEPTH_MAX
    if is_limited or type(channel).canonical is not Channel.canonical:
        return _accept_none

    budget = iter(range(TYPES_MAX))
    try:
        members = tuple((each.name, _annotation(each.type, 1, budget), each.required) for each in channel.parameters)
    except _Unsupported:
        return _accept_none
    recognizer = _recognizer(_struct(members))
    if paths := safe_integers_of(channel.function):
        return partial(_with_safe_integers, recognizer, paths)
    return recognizer


def _annotation(kind: StateType, depth: int, budget: Iterator[int]) -> Any:
    """Return the msgspec type of a state type's canonical values. A subclass may be stricter, so classes must match exactly.

    depth: the number of arrays and objects around the value.
    """
    if depth > DEPTH_MAX or next(budget, None) is None:
        raise _Unsupported
    if type(kind) in _SCALARS:
        return _SCALARS[type(kind)]
    if type(kind) is OptionalType:
        return _annotation(kind.inner, depth, budget) | None
    if type(kind) is EnumType:
        return Literal[tuple(kind.members)]
    if type(kind) is LiteralType and all(type(option) is str for option in kind.options.values()):
        return Literal[tuple(kind.options.values())]

    if type(kind) is ListType or type(kind) is TupleType:
        return GenericAlias(list, _annotation(kind.item, depth + 1, budget))
    if type(kind) is DictType and type(kind.key) is StrType:
        return GenericAlias(dict, (str, _annotation(kind.value, depth + 1, budget)))
    if type(kind) is RecordType and kind.fields:  # the canonical form has every field, even one with a default
        return _struct(tuple((name, _annotation(each, depth + 1, budget), True) for name, each in kind.fields.items()))
    raise _Unsupported


@lru_cache(4096)
def _struct(members: tuple[tuple[str, Any, bool], ...]) -> type[msgspec.Struct]:
    """Return the class of objects with these members, each as (name, type, whether it is required).

    Only a full garbage collection frees a class, so all code with the same members shares one.
    """
    fields = []
    for number, (name, annotation, is_required) in enumerate(members):
        options: dict[str, Any] = {} if is_required else {"default": msgspec.UNSET}
        fields.append((f"member{number}", annotation, msgspec.field(name=name, **options)))
    return msgspec.defstruct("Members", fields, kw_only=True, forbid_unknown_fields=True, gc=False)


def _recognizer(members: type[msgspec.Struct]) -> Recognizer:
    decode_members = msgspec.json.Decoder(members).decode

    def recognize(payload: bytes) -> bytes | None:
        try:
            canonical = encode(decode_members(payload))
            if canonical == payload or _is_unambiguous(payload):
                return canonical
        except (msgspec.DecodeError, UnicodeDecodeError):
            pass
        return None

    return recognize


def _is_unambiguous(payload: bytes) -> bool:
    """Return whether all decoders agree on a payload, because it has no duplicate key, and no number that they may round."""
    return has_short_numbers(payload) and encode(decode(payload)) == msgspec.json.format(payload, indent=-1)


def _with_safe_integers(recognize: Recognizer, paths: tuple[str, ...], payload: bytes) -> bytes | None:
    canonical = recognize(payload)
    if canonical is None or unsafe_integer(paths, decode(canonical)):
        return None
    return canonical


def _accept_none(payload: bytes) -> None:
    return None
