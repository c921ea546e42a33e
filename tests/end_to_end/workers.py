"""One document type in three languages, whose command, view, load and upgrade all take long enough to pause.

`work` appends `WORKED` to the public field `marks`, and the upgrade to version 2 appends `UPGRADED`. The command's result and
the view `checksum` are `CHECKSUM`. After `fill`, the checkpoint is large enough to be loaded in slices.
"""

import json
from typing import NamedTuple

from cluster.documents.deploy.bundle import Bundle, from_path
from tests.cli.terminal import called
from tests.documents.typescript.project import project, with_packages
from tests.end_to_end.held_work import SOURCE

WORKED = 1
UPGRADED = 2
CHECKSUM = 7
FILLING = "x" * 150_000

PYTHON = """
from moot import Command, Document, anyone, field, on, read

class Move:
    def __init__(self, parent: "Move | None") -> None:
        self.parent = parent
        self.children: list[Move] = []

def search() -> int:
    ballast = list(range(BALLAST))
    moves = [Move(None)]
    for number in range(20_000):
        parent = moves[number // 3]
        moves.append(Move(parent))
        parent.children.append(moves[-1])
    return 7 + 0 * len(ballast)

class Worker(Document, version=VERSION):
    gate = anyone
    marks: list[int] = field.public()
    filling: str = ""

    @on.message
    def fill(self, ctx: Command, filling: str) -> None:
        self.filling = filling

    @on.message
    def work(self, ctx: Command) -> int:
        self.marks.append(1)
        return search()

    @read.view
    def checksum(self) -> int:
        return search()
"""
PYTHON_UPGRADE = """
    @on.upgrade(since=1)
    def mark(self, ctx: Command) -> None:
        self.marks.append(2)
        search()
"""

TYPESCRIPT = """
import { anyone, document, int, list, str } from "moot-client/document";

export const worker = document({
  version: VERSION,
  gate: anyone,
  state: { marks: list(int), filling: str.default("") },
  visible: { marks: anyone },
});

function search(): number {
  let sum = 0;
  for (let number = 0; number < 30_000; number++) sum = (sum + number) % 9973;
  return sum < 0 ? sum : 7;
}

export const fill = worker.message({ args: { filling: str }, run(doc, ctx, { filling }) { doc.filling = filling; } });
export const work = worker.message({ returns: int, run(doc) { const sum = search(); doc.marks.push(1); return sum; } });
export const checksum = worker.view({ returns: int, run: (doc) => search() + 0 * doc.marks.length });
"""
"""Each call reads the state after its loop, so that its thread depends on its fiber."""
TYPESCRIPT_UPGRADE = "export const mark = worker.upgrade(1, { run(doc) { search(); doc.marks.push(2); } });"

SPIN = """
    (local.set $to (i32.const 2000000))
    (loop $spin (br_if $spin (local.tee $to (i32.sub (local.get $to) (i32.const 1)))))
    (loop $search"""


class Worker(NamedTuple):
    """The bundles of both versions, and the payloads of the messages."""

    first: bytes
    second: bytes
    fill: dict
    work: dict


def _versions(text, upgrade):
    return text.replace("VERSION", "1"), text.replace("VERSION", "2") + upgrade


def in_python(folder, is_large=False):
    """is_large: whether each run needs about 100 MiB. In any case, it builds a tree with reference cycles."""
    bundles = []
    for text in _versions(PYTHON.replace("BALLAST", "2_600_000" if is_large else "0"), PYTHON_UPGRADE):
        (folder / SOURCE).write_text(text)
        bundles.append(from_path(folder / SOURCE).encode())
    return Worker(*bundles, {"filling": FILLING}, {})


def in_typescript(folder):
    with_packages(folder)
    bundles = []
    for name, text in zip(("first", "second"), _versions(TYPESCRIPT, TYPESCRIPT_UPGRADE), strict=True):
        made = project(folder, name, text)
        built = called("wasm", "build", str(made), cwd=folder)
        assert built.code == 0, built.err
        bundles.append(from_path(made).encode())
    return Worker(*bundles, {"filling": FILLING}, {})


def in_webassembly(folder):
    """The module spins, and then responds with the value named `answer` in its request."""
    from tests.documents.wasm.auctions import PUPPET, compiled  # it needs the extra moot[wasm]

    def answer(result, path, value):
        return json.dumps({"ok": result, "patch": [{"op": "add", "path": path, "value": value}]})

    def bundle(manifest):
        return Bundle("document", (("document.json", json.dumps(manifest).encode()), ("worker.wasm", module))).encode()

    module = compiled(PUPPET.replace("\n    (loop $search", SPIN))
    fields = {
        "marks": {"type": "list[int]", "visible": "public"},
        "filling": {"type": "str", "default": ""},
        "answer": {"type": "str", "default": json.dumps({"ok": CHECKSUM})},
        "upgrade": {"type": "Told | None", "default": {"answer": answer(None, "/marks/-", UPGRADED)}},
    }
    first = {
        "document": "Worker",
        "module": "worker.wasm",
        "gate": "anyone",
        "records": {"Told": {"answer": "str"}},
        "fields": fields,
        "messages": {"fill": {"args": {"answer": "str"}}, "work": {"args": {"answer": "str"}, "result": "int"}},
        "views": {"checksum": {"result": "int", "reads": ["answer"]}},
    }
    second = first | {"version": 2, "upgrades": {"1": {"before": ["upgrade"]}}}
    fill = {"answer": answer(None, "/filling", FILLING)}
    return Worker(bundle(first), bundle(second), fill, {"answer": answer(CHECKSUM, "/marks/-", WORKED)})
