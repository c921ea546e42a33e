"""A generated test that sends every TypeScript type through every place, and compares the outcome with Python's."""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any, cast

import pytest

from cluster.documents.api.document import Document
from cluster.documents.state import Blob, Refused
from cluster.documents.wasm.calls import GuestFunction
from cluster.errors import ClusterError, HandlerFailed, HandlerRefused
from cluster.simulate import document as simulation
from cluster.simulate.importing import load
from tests.documents.typescript.project import LIBRARY, needs_node, project, with_packages
from tests.documents.typescript.type_matrix import PLACES, RECIPES, source
from tests.stored_bundles import lift_suspension, stored

pytestmark = needs_node

Versions = list[type[Document]]
Cells = dict[tuple[str, str], Any]
"""The value that arrives, by type and place."""
MEDIA_TYPE = "image/png"
MISSING = "nothing arrived"


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return with_packages(tmp_path_factory.mktemp("matrix"))


@pytest.fixture(scope="module")
def documents(installed: Path) -> dict[str, Versions]:
    found: dict[str, Versions] = {"python": [], "typescript": []}
    for version in (1, 2):
        (file := installed / f"python_{version}.py").write_text(source("python", version))
        found["python"].append(load(file))
        found["typescript"].append(load(project(installed, f"typescript_{version}", source("typescript", version))))
    return found


def outcome(action: Callable[..., Any], *arguments: Any) -> Any:
    """Return the result of an action, the field of its refusal, or its error."""
    try:
        return action(*arguments)
    except Refused as refusal:
        return json.loads(cast(HandlerRefused, refusal.__cause__).details["arguments"])[0]
    except ClusterError as error:
        return error


def run(versions: Versions, last: int) -> Cells:
    """Send both values of each recipe, ending with the one at index `last`, and then upgrade the document."""
    document = versions[0].simulate()
    ann = document.visitor("ann@acme")
    cells: Cells = {}
    for name, recipe in RECIPES.items():
        for value in (recipe.values[1 - last], recipe.values[last]):
            if recipe.is_table:
                outcome(ann.send, f"set_{name}", {"given": list(value.values())})
                continue
            given = {"given": ann.upload(value, MEDIA_TYPE) if isinstance(value, bytes) else value}
            cells[name, "argument"] = outcome(ann.send, f"argument_{name}", given)
            for verb in ("set", "append", "put"):
                outcome(ann.send, f"{verb}_{name}", given)
        outcome(ann.send, f"edit_{name}")  # TypeScript writes back the whole row, including the value that it has read
        cells[name, "refusal"] = outcome(ann.send, f"refuse_{name}")
    document.restart()
    screen = ann.watch()
    for name in RECIPES:
        outcome(ann.send, f"emit_{name}")
    events = {event.name: event.value["value"] for event in screen.events}
    screen.close()
    document.deploy(versions[1])
    old, new = screen.view, ann.view()
    for name, recipe in RECIPES.items():
        cells[name, "field"] = old[f"field_{name}"]
        cells[name, "list"] = old.get(f"list_{name}")
        cells[name, "row"] = old.get(f"rows_{name}")
        cells[name, "view"] = old.get(f"view_{name}", MISSING)
        cells[name, "event"] = events.get(f"Event_{name}", MISSING)
        cells[name, "upgrade"] = new.get(f"moved_{name}", MISSING)
        cells[name, "record_upgrade"] = new.get(f"rows_{name}")
        for data in recipe.values:
            if isinstance(data, bytes) and getattr(outcome(ann.blob, as_json(data)["hash"]), "data", None) != data:
                cells[name, "list"] = "the file is not served"
    assert document.replay().equal
    return cells


def as_json(value: Any) -> Any:
    is_file = isinstance(value, bytes)
    return {"hash": hashlib.sha256(value).hexdigest(), "size": len(value), "media_type": MEDIA_TYPE} if is_file else value


def expected(last: int) -> Cells:
    cells: Cells = {}
    for name, recipe in RECIPES.items():
        first, value = as_json(recipe.values[1 - last]), as_json(recipe.values[last])
        wrapped = {
            "list": [first, value],
            "row": {"a": {"key": "a", "edits": 1, "value": value}},
            "record_upgrade": {"a": {"key": "a", "edits": 0, "moved": value}},
        }
        cells |= {(name, place): wrapped.get(place, value) for place in recipe.places}
    return cells


def differences(versions: Versions, last: int) -> Cells:
    """Return the cells in which another value arrives than was sent. Their `repr` distinguishes types and the order of keys."""
    found = run(versions, last)
    return {cell: found[cell] for cell, value in expected(last).items() if repr(found[cell]) != repr(value)}


def test_every_type_has_a_recipe() -> None:
    declarations = re.findall(
        r"^export declare \w+ (\w+)(.*?);$", (LIBRARY / "document.d.ts").read_text(), re.MULTILINE | re.DOTALL
    )
    types = {name for name, rest in declarations if re.search(r"(^|\)): (\w*Type|Defaulted)<", rest)}
    assert types - {"form"} == RECIPES.keys(), "only the body of a request can be a form"


@pytest.mark.parametrize("last", [0, pytest.param(1, marks=pytest.mark.extended)])
@pytest.mark.parametrize("language", ["python", "typescript"])
def test_every_value_arrives_unchanged_in_every_place(documents: dict[str, Versions], language: str, last: int) -> None:
    assert differences(documents[language], last) == {}


@pytest.mark.extended
def test_the_matrix_finds_a_host_that_lends_no_blobs(documents: dict[str, Versions], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(GuestFunction, "_as_call", lambda self, run, *arguments: run(*arguments, None))
    assert differences(documents["typescript"], 0).keys() == {("blob", place) for place in PLACES}


ALBUM = """
import { anyone, blob, document, int, maybe, str } from "moot-client/document";
export const album = document({ gate: anyone, state: { cover: maybe(blob) } });
export const store = album.message({ args: { file: blob }, run(doc, ctx, { file }) { doc.cover = file; } });
export const resize = album.message({ run(doc) { doc.cover = { ...doc.cover, size: 1 }; } });
export const guess = album.message({
  args: { hash: str, size: int, media_type: str }, run(doc, ctx, file) { doc.cover = file; },
});
"""


def test_a_handler_can_store_only_blobs_that_it_received(tmp_path: Path) -> None:
    folder, file = project(with_packages(tmp_path), "album", ALBUM), Blob(b"cover", MEDIA_TYPE)
    ann = load(folder).simulate().visitor("ann@acme")
    ann.store(file=file)
    for message, arguments in (("resize", {}), ("guess", as_json(file.data))):
        with pytest.raises(HandlerFailed, match="must be an unmodified value"):
            ann.send(message, arguments)


def test_a_handler_of_format_4_cannot_store_a_blob(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cls = load(project(with_packages(tmp_path), "album", ALBUM))
    bundle, root = simulation.files_of(cls)
    monkeypatch.setattr(simulation, "files_of", lambda cls: (stored(bundle, 4), root))
    lift_suspension(monkeypatch)
    with pytest.raises(HandlerFailed, match=r"a blob must be \{"):
        cls.simulate().visitor("ann@acme").store(file=Blob(b"cover", MEDIA_TYPE))
