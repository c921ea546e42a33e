"""Tests for what the declaration of a manifest receives from the other files of its bundle."""

import json
import sys
from unittest.mock import Mock

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.fingerprints.hashing import manifest_fingerprints
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.new_code import deployable
from cluster.documents.deploy.wasm_loading import CompiledManifest, load_manifest, read_schema
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Settings
from cluster.documents.stored_formats.rules import STRICT_SOURCE_MAPS
from cluster.errors import InvalidBundle
from tests.documents.wasm.auctions import ECHO, compiled
from tests.stored_bundles import stored

MANIFEST = {"document": "Box", "module": "box.wasm", "gate": "anyone", "exports": {"size": {"result": "int"}}}
UNKNOWN = {"source": "../box.ts", "line": 3, "reason": "there is no option alow"}


def bundle(manifest, *files):
    return Bundle("document", (("box.wasm", compiled(ECHO)), ("document.json", json.dumps(manifest).encode()), *files))


def test_an_unknown_option_is_an_error_except_in_stored_code_without_the_marker():
    source_map = {"sources": [], "mappings": "", "x_moot_unknown_options": [UNKNOWN]}
    files = bundle(MANIFEST, ("document.json.map", json.dumps(source_map).encode()))
    old = stored(files, 6, pinned=False)
    declaration = BundleLoader().load(old.encode()).declaration
    assert (declaration.documents, declaration.fingerprints) == ((declaration.cls,), manifest_fingerprints(old))
    with pytest.raises(InvalidBundle, match="there is no option alow"):
        BundleLoader().load(stored(files, STRICT_SOURCE_MAPS).encode())


@pytest.mark.parametrize("links", [{}, {"peer": {"export": "size"}}])
def test_a_schema_is_read_without_leaving_a_module_registered(links):
    before = set(sys.modules)
    assert read_schema(bundle(MANIFEST | {"links": links}))["document"] == "Box"
    assert [name for name in sys.modules.keys() - before if name.endswith(".document")] == []


def test_a_body_with_a_table_is_reported():
    route = {"method": "POST", "path": "/rows", "body": "Table[Row]"}
    files = bundle(MANIFEST | {"records": {"Row": {"n": "int"}}, "routes": {"post": route}})
    (warning,) = BundleLoader().load(files.encode()).unsendable()
    assert "body: " in warning


def test_a_chat_that_release_0_5_built_without_its_policy_cannot_be_deployed():
    manifest = {"document": "Chat", "module": "chat.js", "gate": "anyone", "messages": {"decide": {}, "claim_reply": {}}}
    files = {
        "chat.js": b"(text) => { const parts = chatHandlers(chat, {}); }",
        "document.json": json.dumps(manifest).encode(),
        "document.json.map": b'{"sources": [], "mappings": ""}',
    }
    guest = Mock(engine="quickjs")
    module, declaration = load_manifest(CompiledManifest(Bundle("document", tuple(files.items())), b"chat", guest), {})
    module.discard()
    assert ["chatHandlers has no mayChat" in each for each in declaration.exposures] == [True]
    with pytest.raises(InvalidBundle, match=r"chat\.ts:1: policy: chatHandlers has no mayChat.*current moot-client"):
        deployable(
            DocumentProgram(b"chat", declaration, Settings(), module.namespace, list, Mock(), lambda *_: ("chat.ts", 1), {})
        )
