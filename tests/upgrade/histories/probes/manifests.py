"""Probes of documents that a manifest declares."""

import json
import shutil

from cluster.simulate.importing import load
from tests.upgrade.histories.probes.driver import ANN, NEWEST, attempt, releases, written

MANIFEST = {
    "document": "Shelf",
    "module": "shelf.js",
    "gate": "anyone",
    "records": {"Row": {"name": "str"}},
    "fields": {"rows": {"type": "Table[Row]", "key": "name"}, "file": {"type": "Blob | None", "default": None}},
    "messages": {"count": {"result": "str"}, "keep": {"args": {"file": "Blob"}}},
}
SCRIPT = """(() => {
  const functions = {
    count: () => ({ ok: mootRead("#", "rows") }),
    keep: ({ args }) => ({ ok: null, patch: [{ op: "replace", path: "/file", value: args.file }] }),
  };
  return (text) => {
    const request = JSON.parse(text);
    return JSON.stringify(functions[request.name](request));
  };
})()"""


@releases(2, 2)
def probe_argument_with_a_name_that_became_reserved():
    manifest = {"document": "Shelf", "module": "a.wasm", "gate": "anyone", "messages": {"file": {"args": {"document": "str"}}}}
    manifest["views"] = {"size": {"result": "int"}}
    folder = written({"document.json": json.dumps(manifest)})
    shutil.copy("tests/documents/wasm/auction.wasm", folder / "a.wasm")
    attempt(load(folder / "document.json").simulate(by=ANN).visitor(ANN).file, document="a")


@releases(3)
def probe_script():
    project = {"moot": {"edition": f"0.{NEWEST}"}} if NEWEST else {}
    folder = written({"document.json": json.dumps(MANIFEST), "shelf.js": SCRIPT, "package.json": json.dumps(project)})
    ann = load(folder / "document.json").simulate(by=ANN).visitor(ANN)
    attempt(ann.count)
    attempt(ann.keep, file={"data": "YQ==", "media_type": "text/plain"})
