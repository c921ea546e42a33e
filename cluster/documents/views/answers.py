"""Redacts the stored answer of a command on its way to the sender.

The runtime composes three answers from the state: the sum of a tally, the text in a `StaleEdit`, and the records that a refusal
of bundle format 1 carries. Replay compares stored answers, so code of formats 1 to 3 still stores all three in full. Newer code
stores nothing hidden.

Invariant: what is withheld depends on the class and the channel alone, so a retry gets the same answer as the first attempt
while the gate admits its sender.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from cluster.documents import canonical_json
from cluster.documents.declaration.channels import HiddenTally, is_for_everyone
from cluster.documents.execution.blobs import inner_types
from cluster.documents.handlers.additions import decode_additions
from cluster.documents.runtime import ADDED_CHANNEL, CONNECT_CHANNEL, DELETE_CHANNEL, HTTP_CHANNEL, Code
from cluster.documents.state import StaleEdit, StateType
from cluster.documents.state.record import Record, RecordType, record_type_of
from cluster.documents.state.text import TextType
from cluster.documents.views.record_redaction import is_public
from cluster.errors import InvalidName, InvalidPayload
from cluster.payloads import Redacted

if TYPE_CHECKING:
    from cluster.documents.declaration.declaration import Declaration

_REFUSED: Final = Code.REFUSED
_GATED: Final = frozenset((CONNECT_CHANNEL, DELETE_CHANNEL, HTTP_CHANNEL))
"""The channels, other than messages, whose senders have passed the gate."""


@dataclass(slots=True, frozen=True)
class AnswerRedactor:
    """What one class withholds from answers.

    hides_text: whether the class has a `Text` that some viewer may not see.
    tallies: the tallies with `add=` that some viewer may not see.
    records: the hidden fields of each record, by the names of all its fields. Empty after format 1, because a refusal
    then drops these fields before it is stored.
    """

    hides_text: bool = False
    tallies: frozenset[str] = frozenset()
    records: Mapping[frozenset[str], frozenset[str]] = field(default_factory=dict)

    def withholds_text(self, channel: str) -> bool:
        """Whether a `StaleEdit` on this channel loses its text. Even a public text is only for those whom the gate admits."""
        is_message = bool(channel) and not channel.startswith("-")
        return self.hides_text or not (is_message or channel in _GATED)

    def redact(self, channel: str, payload: bytes, code: int, answer: bytes) -> Redacted:
        """The answer to a command as its sender may see it."""
        if code == _REFUSED:
            hides_text = self.withholds_text(channel)
            if hides_text or self.records:
                answer = self._refusal(answer, hides_text=hides_text)
        elif self.tallies and code == Code.OK:
            if channel == ADDED_CHANNEL:
                answer = self._added(payload, answer)
            elif channel in self.tallies:
                answer = b"null"
        return Redacted(answer)

    def _added(self, payload: bytes, answer: bytes) -> bytes:
        """The answer to merged additions. A retry may bring a payload that nobody has checked."""
        try:
            if decode_additions(payload).tally not in self.tallies:
                return answer
        except (InvalidPayload, InvalidName):
            pass
        added = canonical_json.decode(answer)
        return canonical_json.encode(added | {"value": None} if isinstance(added, dict) else None)

    def _refusal(self, answer: bytes, *, hides_text: bool) -> bytes:
        body = canonical_json.decode(answer)
        match body:
            case {"name": StaleEdit.__name__, "arguments": [str(), int(index)]} if hides_text:
                shown = ["", index]
            case {"arguments": arguments}:
                shown = self._without_hidden_fields(arguments)
            case _:  # another document is told only the name
                return answer
        if shown == body["arguments"]:
            return answer
        return canonical_json.encode(body | {"message": body["name"], "arguments": shown})  # the message may quote them

    def _without_hidden_fields(self, value: Any) -> Any:
        """A stored refusal does not name the types of its arguments, so a record is recognized by its fields."""
        if isinstance(value, list):
            return [self._without_hidden_fields(item) for item in value]
        if isinstance(value, dict):
            hidden = self.records.get(frozenset(value), ())
            return {name: self._without_hidden_fields(member) for name, member in value.items() if name not in hidden}
        return value


WITHOUT_CODE: Final = AnswerRedactor(hides_text=True)
"""For a document that has no code to ask, such as a deleted one."""


def answer_redactor(declaration: Declaration, classes: Callable[[], Iterable[type]]) -> AnswerRedactor:
    """The redactor of a class. classes: finds those of its bundle, which takes a search of all modules."""
    specs = declaration.fields.values()
    hidden = [spec.type for spec in specs if not is_for_everyone(spec)]
    stored = [spec.type for spec in specs]
    hidden += [kind.fields[name] for kind, names in _hiding_records(stored) for name in names]
    records: dict[frozenset[str], frozenset[str]] = {}
    if declaration.semantics < 2:
        declared = [record_type_of(cls) for cls in classes() if issubclass(cls, Record)]
        for kind, names in _hiding_records([*stored, *declared]):
            members = frozenset(kind.fields)
            records[members] = records.get(members, frozenset()) | names
    return AnswerRedactor(
        hides_text=any(isinstance(kind, TextType) for kind in _reachable(hidden)),
        tallies=frozenset(name for name, channel in declaration.channels.items() if isinstance(channel, HiddenTally)),
        records=records,
    )


def _hiding_records(kinds: Iterable[StateType]) -> Iterator[tuple[RecordType, set[str]]]:
    """The records within these types that have hidden fields, each with the names of those fields."""
    for kind in _reachable(kinds):
        if isinstance(kind, RecordType) and (names := {name for name in kind.fields if not is_public(kind, name)}):
            yield kind, names


def _reachable(kinds: Iterable[StateType]) -> Iterator[StateType]:
    """These types and all types inside them, each once."""
    pending, seen = list(kinds), set()
    while pending:
        kind = pending.pop()
        if kind not in seen:
            seen.add(kind)
            pending += inner_types(kind)
            yield kind
