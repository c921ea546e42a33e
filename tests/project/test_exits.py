"""Tests that only allowlisted code serializes state to JSON or marks bytes as safe to send. See docs/internals/exits.md.

mypy checks that replies, deltas and events carry one of the types in cluster/foundation/payloads.py. These tests check who
makes them. An entry is a package, a module or a function below `cluster`. Adding one needs a review for privacy.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

SOURCE = Path(__file__).parents[2] / "cluster"
RAW_JSON = "raw JSON"
RAW_FORMS = {"to_json", "plain_to_json", "json_form", "field_json"}
"""What gives the JSON form of a value with its hidden fields."""

ALLOWED = {
    "Redacted": {
        "documents.views": "the redaction point",
        "documents.execution.answers": "answers and refusals, redacted for their sender",
        "documents.handlers.event_encoding": "events, whose hidden fields it removes",
    },
    "Unredacted": {
        "node.admin.leader_calls": "operators' calls",
        "shard.apply.runner._answer_duplicate": "the stored answer to another document",
        "shard.reads.items": "the same, for a document that asks again",
        "shard.proposals.asks": "requests for workers",
        "shard.reads.subscribers": "exports for documents that link",
        "shard.reads.reader.Reader._count": "partial aggregates for the node that merges them",
        "shard.reads.reader.Reader._export": "whole documents, for owners and operators",
        "shard.files.chunks.answer": "a part of a file, for a gateway that has checked the caller's view",
        "shard.system.program": "the view of the system document",
    },
    "Relayed": {
        "client": "what a node has sent",
        "node.core.clients.tallies": "the answer to merged additions, for each sender",
        "node.core.clients.aggregates": "merged aggregates and pages",
        "node.core.clients.live_queries": "the same, and patches between them",
        "node.core.clients.listings": "a listing with another page token",
        "shard.reads.bodies._difference": "the patch between two views of one viewer",
        "shard.reads.presence": "a view or patch with what connections show",
        "shard.reads.reader._with_code": "an HTTP response or a static file, with the name of its code",
        "shard.reads.reader._show": "an HTTP response, or a file that the reader's view names",
        "shard.reads.reader.Reader._read": "such a file, with a part of its contents",
    },
    "Stateless": {
        "router.sessions.session": "the id of a connection",
        "shard.reads.items": "whether an item is on its way",
        "shard.reads.listings.answer": "keys of documents",
        "shard.reads.reader.Reader._upload": "the receipt for an upload",
    },
    RAW_JSON: {
        "documents.state": "defines the forms",
        "router.grpc.typed": "its own `to_json` converts a client's request, never state",
        "documents.views": "the redaction point",
        "documents.guards.results": "results and requests, which it redacts and screens",
        "documents.handlers.refusals": "arguments of refusals, which pass `public_part`",
        "documents.handlers.author_errors.refusal_body": "refusals of format 1, which pass `AnswerRedactor`",
        "documents.handlers.messages": "arguments for another document",
        "documents.declaration.presence": "values that clients send",
        "documents.execution.read_input": "the same, as their hooks leave them",
        "documents.declaration.schema": "defaults in the code",
        "documents.state.blob_store": "payloads that clients send",
        "documents.execution.instance.DocumentInstance.state": "operators' tools",
        "documents.handlers.event_encoding": "events, whose hidden fields it removes",
        "documents.handlers.alarms": "arguments of alarms, and requests of asks",
        "documents.handlers.flows.values": "variables of flows, which stay in the state",
        "documents.sent_values": "values that clients, workers and tests send",
        "documents.wasm": "what the document's own module reads",
        "replay.later_writes": "compares the values of an operator's history, and returns none of them",
        "replay.altered_values": "operators' tools",
        "shard.removed_fields": "defaults in the code",
    },
}
CONSTRUCTORS = ALLOWED.keys() - {RAW_JSON}


def uses(node: ast.AST, place: str) -> Iterator[tuple[str, str]]:
    """What guarded operations the code uses, each with the function that does. Naming a type in an annotation is no use."""
    match node:
        case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
            place = f"{place}.{name}"
        case ast.Name(name) | ast.Attribute(attr=name) if name in RAW_FORMS:
            yield RAW_JSON, place
        case ast.alias(name, str()) if name in CONSTRUCTORS | RAW_FORMS:  # under another name it would not be found
            yield name if name in CONSTRUCTORS else RAW_JSON, place
        case ast.Call(ast.Name("cast") | ast.Attribute(attr="cast"), [target, *_]):
            named = set(re.findall(r"\w+", ast.unparse(target)))
            yield from ((name, place) for name in (CONSTRUCTORS if "Payload" in named else CONSTRUCTORS & named))
        case ast.Call(function, arguments):
            for each in (function, *arguments):  # as an argument: `map(Redacted, bodies)`
                if (name := getattr(each, "id", getattr(each, "attr", ""))) in CONSTRUCTORS:
                    yield name, place
    for child in ast.iter_child_nodes(node):
        yield from uses(child, place)


@cache
def uses_in_source() -> frozenset[tuple[str, str]]:
    guarded = re.compile("|".join([*CONSTRUCTORS, *RAW_FORMS, r"\bPayload\b"]))
    found: set[tuple[str, str]] = set()
    for path in SOURCE.rglob("*.py"):
        if guarded.search(text := path.read_text(encoding="utf-8")):
            found.update(uses(ast.parse(text), ".".join(path.relative_to(SOURCE).with_suffix("").parts)))
    return frozenset(found)


def is_within(place: str, entry: str) -> bool:
    return f"{place}.".startswith(f"{entry}.")


@pytest.mark.slow
@pytest.mark.parametrize("operation", ALLOWED)
def test_exactly_the_listed_code_uses_it(operation: str) -> None:
    places, entries = {place for used, place in uses_in_source() if used == operation}, ALLOWED[operation]
    assert {place for place in places if not any(is_within(place, entry) for entry in entries)} == set()
    assert {entry for entry in entries if not any(is_within(place, entry) for place in places)} == set()


@pytest.mark.parametrize(
    ("code", "found"),
    [
        ("Reply(1, payload=Redacted(dump))", {"Redacted"}),
        ("payloads.Unredacted(dump)", {"Unredacted"}),
        ("map(Relayed, dumps)", {"Relayed"}),
        ("cast('list[Redacted]', dumps)", {"Redacted"}),
        ("cast(Payload, dump)", CONSTRUCTORS),
        ("from cluster.foundation.payloads import Redacted as Safe", {"Redacted"}),
        ("show = kind.to_json", {RAW_JSON}),
        ("body: Redacted = view()", set()),
    ],
)
def test_a_planted_use_is_found(code: str, found: set[str]) -> None:
    assert set(uses(ast.parse(f"def leak():\n    {code}"), "shard")) == {(name, "shard.leak") for name in found}
