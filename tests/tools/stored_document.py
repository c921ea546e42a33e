"""Serves the history and state of a simulated document through stub nodes."""

from base64 import b64decode

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId
from cluster.shard.model.entries import CommandKind
from cluster.simulate.node import SimulatedNode
from tests.tools.stub_nodes import StubNodes

NOTE = DocumentId("notes", "a")
SOURCE = """
from moot import Command, Document, anyone, field, on

class Note(Document, on_missing="create"):
    gate = anyone
    text: str = field.public("")

    @on.message
    def write(self, ctx: Command, text: str) -> None:
        self.text = text
"""


class StoredNote:
    """The document NOTE on one node.

    missing: the indexes of the commands that the node does not have.
    forged: the members that replace those of the commands at these indexes.
    """

    def __init__(self, *texts):
        self._node = SimulatedNode(1, 1_000_000, None)
        self._node.deploy(NOTE.space, from_source(SOURCE).encode())
        self.missing = set()
        self.forged = {}
        self.nodes = StubNodes("n1", ReadHistory=self._read, InspectDocument=self._inspect, GetBundle=self._bundle)
        for text in texts:
            self.write(text)

    def write(self, text):
        self._node.exchange(Operation(1, Kind.SEND, *NOTE, "ann@acme", "write", b'{"text": "%b"}' % text.encode()))
        self._history = self._node.history(NOTE)

    def _read(self, request):
        rows = [row for row in self._history["commands"] if row["position"]["index"] not in self.missing]
        page = [_command(row | self.forged.get(row["position"]["index"], {})) for row in rows]
        page = [each for each in page if each["position"]["index"] >= request.from_index][: request.limit]
        earliest = rows[0]["position"]["index"]
        return {"commands": page, "earliest_index": earliest, "position": self._history["position"], "epochs": [1]}

    def _inspect(self, request):
        chain = bytes.fromhex(self._history["chain"])
        record = self._node.document(NOTE).record() if request.with_record else b""
        return {"exists": True, "position": self._history["position"], "chain": chain, "record": record}

    def _bundle(self, request):
        return {"bundle": b64decode(self._history["bundles"][request.code_hash.hex()])}


def _command(row):
    """The inverse of `command_row`."""
    return {
        **{name: row[name] for name in ("position", "sender", "channel", "time_ms", "code")},
        **{name: row[name].encode() for name in ("payload", "answer")},
        **{name: bytes.fromhex(row[name]) for name in ("seed", "code_hash")},
        **dict(zip(("steps_max", "state_bytes_max", "asks_bytes_max"), row.get("limits", ()), strict=False)),
        "chain": bytes.fromhex(row.get("chain", "")),
        "kind": CommandKind[row["kind"].upper()].public_name,
    }
