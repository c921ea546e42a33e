"""Validates real views against the schema of their class, with additional properties forbidden."""

import json
from contextlib import contextmanager

import pytest
from jsonschema import Draft202012Validator

from cluster.documents.declaration.schema import document_schema
from cluster.documents.views.evaluator import Evaluator
from cluster.tools.stubs.names import view_members


def validate_view(schema, view):
    members = view_members(schema)
    whole = {
        "properties": {name: _closed(kind) for name, (kind, _) in members.items()},
        "required": [name for name, (_, required) in members.items() if required],
        "$defs": {name: _as_shown(record) for name, record in schema["$defs"].items()},
    }
    Draft202012Validator(_closed(whole)).validate(view)


def _closed(kind):
    return {"additionalProperties": False} | kind if "properties" in kind else kind


def _as_shown(record):
    """A record's `required` describes its input. A view has every field without `visible`, and no private one."""
    shown = {name: kind for name, kind in record["properties"].items() if kind.get("visible") != "private"}
    return record | {"properties": shown, "required": [name for name, kind in shown.items() if "visible" not in kind]}


@contextmanager
def validated_views():
    """Collect the distinct views that this process encodes, and validate an even sample of them at the end."""
    views, encode_view = {}, Evaluator.encode_view

    def record(evaluator, parts):
        view = encode_view(evaluator, parts)
        views[bytes(view)] = evaluator._declaration
        return view

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Evaluator, "encode_view", record)
        yield views
    for view in list(views)[:: -(len(views) // 8 + 1)]:
        validate_view(document_schema(views[view]), json.loads(view))
