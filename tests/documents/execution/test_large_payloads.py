"""Tests that decoding a payload costs steps, and that unauthorized clients cannot make a document decode one."""

from __future__ import annotations

import gc
from typing import Any

import msgspec
import pytest

from cluster.documents import canonical_json, paced_values
from cluster.documents.canonical_json import ARRAY_STEPS, SMALL_BYTES, VALUE_STEPS, conversion_steps
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.handlers.outbox import Delivery
from cluster.documents.meter import ITEMS_PER_POINT, METER, PAUSE_NOW
from cluster.documents.runtime import DELIVER_CHANNEL, Code, Invocation, Limits, Outcome
from cluster.errors import InvalidPayload, TooLarge
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded

SOURCE = """
from cluster import Command, Document, Principal, on, read

class Box(Document):
    count: int = 0

    @read.gate
    def known(self, who: Principal) -> bool:
        return who.authority == "acme"

    @on.message
    def take(self, ctx: Command, lists: list[list[int]]) -> None:
        self.count += 1
"""
PAYLOAD = canonical_json.encode({"lists": [[1, 2]] * 1_000})
STEPS = ARRAY_STEPS + VALUE_STEPS + ARRAY_STEPS + 1_000 * (VALUE_STEPS + ARRAY_STEPS + 2 * VALUE_STEPS)


def run(instance: DocumentInstance, payload: bytes, limits: Limits | None = None) -> Outcome:
    return instance.run(Invocation("take", payload, Principal("ann", "acme"), 0, bytes(32), 1, limits=limits))


def opened(program: DocumentProgram) -> DocumentInstance:
    instance = program.new(DocumentId("box", "one"))
    assert instance.run(Invocation("", b"{}", Principal("ann", "acme"), 0, bytes(32), 1)).code is Code.OK
    return instance


def test_steps_depend_on_the_values_and_not_on_strings() -> None:
    assert conversion_steps(canonical_json.decode(PAYLOAD)) == STEPS
    assert conversion_steps({"text": "[1,2],{}" * 1_000}) == ARRAY_STEPS + VALUE_STEPS


def test_a_command_is_charged_for_its_payload_values_from_format_3_on() -> None:
    """Code of earlier formats runs as before, also in a replay."""
    used = {}
    for format in (2, 3):
        instance = opened(loaded(SOURCE, format=format))
        used[format] = run(instance, PAYLOAD).steps - run(instance, b'{"lists":[]}').steps
    assert used == {2: 0, 3: STEPS}


def test_a_fiber_decodes_and_encodes_a_payload_in_portions(monkeypatch: pytest.MonkeyPatch) -> None:
    program = loaded(SOURCE)
    instance = opened(program)
    steps = run(instance, PAYLOAD).steps
    decoded = []
    freed = []

    def decode(data: bytes) -> Any:
        decoded.append(len(value := msgspec.json.decode(data)))
        return value

    def free(container: Any) -> None:
        freed.append(len(container["lists"]))

    monkeypatch.setattr(METER, "in_fiber", True)
    monkeypatch.setattr(METER, "pause_below", PAUSE_NOW)
    monkeypatch.setattr(METER, "on_point", lambda: setattr(METER, "pause_below", PAUSE_NOW))
    monkeypatch.setattr(paced_values, "DECODED_BYTES_AT_ONCE", SMALL_BYTES)
    monkeypatch.setattr(paced_values, "_decode", decode)
    monkeypatch.setattr(paced_values, "free", free)
    monkeypatch.setattr("cluster.documents.execution.program.free", free)

    assert program.check_sent("take", PAYLOAD) == PAYLOAD
    assert freed == [1_000, 1_000], "the canonical values, and the decoded ones"
    assert run(instance, PAYLOAD).steps == steps
    assert (max(decoded), sum(decoded)) == (ITEMS_PER_POINT, 2 * 1_000)


def test_the_budget_ends_a_command_before_its_values_are_converted() -> None:
    outcome = run(opened(loaded(SOURCE, format=3)), PAYLOAD, Limits(steps_max=STEPS - 1))
    assert (outcome.code, outcome.answer) == (Code.BUDGET, b'{"limit":"steps"}')


def test_the_leader_rejects_a_payload_that_exceeds_any_budget() -> None:
    limits = Limits(steps_max=STEPS - 1)
    with pytest.raises(TooLarge, match=r"6,007 steps, .* 6,006"):
        loaded(SOURCE, format=3).check_sent("take", PAYLOAD, limits)
    assert loaded(SOURCE, format=2).check_sent("take", PAYLOAD, limits) == PAYLOAD
    with pytest.raises(TooLarge, match="steps"):  # also in a spelling that is converted first
        loaded(SOURCE, format=3).check_sent("take", PAYLOAD.replace(b"1", b"1.0"), limits)


@pytest.mark.parametrize(("who", "read"), [("ann@acme", 1), ("eve@elsewhere", 0)])
def test_a_message_from_an_unauthorized_document_is_not_decoded(monkeypatch: pytest.MonkeyPatch, who: str, read: int) -> None:
    instance, checked = opened(loaded(SOURCE, format=3)), []
    check = DocumentProgram.check_delivered

    def check_delivered(program: DocumentProgram, *arguments: Any) -> bytes:
        checked.append(arguments)
        return check(program, *arguments)

    monkeypatch.setattr(DocumentProgram, "check_delivered", check_delivered)
    delivery = msgspec.json.encode(Delivery((1, 1, 1), (1, 1), "take", msgspec.Raw(PAYLOAD)))
    assert len(delivery) >= SMALL_BYTES
    outcome = instance.fire(Invocation(DELIVER_CHANNEL, delivery, Principal.parse(who), 0, bytes(32), 2))
    assert (outcome.code, len(checked)) == (Code.OK if read else Code.DENIED, read)


def test_a_key_of_very_many_brackets_is_an_invalid_payload() -> None:
    """A tuple key is JSON inside a string, so its nesting needs a bound of its own."""
    program = loaded("""
from cluster import Command, Document, anyone, on

class Grid(Document):
    gate = anyone

    @on.message
    def paint(self, ctx: Command, cells: dict[tuple[int, int], int]) -> None:
        pass
""")
    gc.collect()  # the finalizers of earlier tests' garbage would fail if they ran at the recursion limit
    with pytest.raises(InvalidPayload):
        program.check_sent("paint", b'{"cells":{"%s":1}}' % (b"[" * 200_000))
