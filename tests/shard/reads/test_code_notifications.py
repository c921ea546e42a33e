"""Tests that viewers are notified of a document's code initially and when it changes, so that pages can compare versions."""

from __future__ import annotations

from cluster.documents.deploy import bundle
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply, code_name
from cluster.simulate.node import SimulatedNode

SOURCE = """
from cluster import Command, Document, anyone, field, on

class Clicks(Document, version=1):
    gate = anyone
    count: int = field.public(0)

    @on.message
    def click(self, ctx: Command) -> None:
        self.count += 1
"""


class Viewer:
    """Follows the document. at: from which position on; a new viewer has none."""

    def __init__(self, node: SimulatedNode, at: tuple[int, int] = (0, -1)) -> None:
        self.node = node
        self.events: list[Reply | Delta] = []
        self.stream = node.open_stream(self.events.extend)
        self.submit(Operation(1, Kind.WATCH.value, "clicks", "a", "ann@acme", epoch=at[0], index=at[1], credit=1 << 20))

    def submit(self, operation: Operation) -> None:
        self.node.submit(self.stream, [operation], [])
        self.node.run()

    def told(self) -> list[str]:
        """The code in each change since the last call."""
        deltas = [event for event in self.events if isinstance(event, Delta)]
        self.events.clear()
        assert all(delta.failure is None for delta in deltas)
        return [delta.code for delta in deltas]


def test_a_viewer_is_notified_of_the_code_initially_and_when_it_changes() -> None:
    node = SimulatedNode(0, 1_800_000_000_000, None)
    codes = [
        bundle.from_source(SOURCE.replace("version=1", f"version={version}"), name="clicks").encode() for version in (1, 2)
    ]
    old, new = [code_name(bundle.code_hash(code)) for code in codes]
    number = 1

    def click() -> None:
        nonlocal number
        number += 1
        writer.submit(Operation(number, Kind.SEND.value, "clicks", "a", "ann@acme", "click", b"{}", bytes([number]) * 16))

    node.deploy("clicks", codes[0])
    creator = node.open_stream(lambda events: None)
    node.submit(creator, [Operation(1, Kind.CREATE.value, "clicks", "a", "ann@acme", payload=b"{}")], [])
    node.run()
    writer = Viewer(node)
    assert writer.told() == [old]
    click()
    assert writer.told() == [""]
    node.deploy("clicks", codes[1])
    click()
    assert [code for code in writer.told() if code] == [new]
    click()
    assert writer.told() == [""]
    assert [code for code in Viewer(node, (1, 2)).told() if code] == [new], "its connection was lost before the upgrade"
    assert not any(Viewer(node, (1, 5)).told()), "it was lost later"
