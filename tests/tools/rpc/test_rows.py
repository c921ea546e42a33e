"""Tests for the conversion of node responses to JSON."""

from __future__ import annotations

from cluster.tools.rpc.rows import KEYS, LEFT_OUT, NULL_IF_EMPTY, row_of, value_of
from cluster.v1 import admin_pb2


def test_the_tables_name_existing_fields() -> None:
    messages = admin_pb2.DESCRIPTOR.message_types_by_name.values()
    known = {name for kind in messages for field in kind.fields for name in (field.name, f"{kind.name}.{field.name}")}
    named = {f"{kind}.{name}" for table in (NULL_IF_EMPTY, LEFT_OUT) for kind, names in table.items() for name in names}
    assert {*KEYS, *named} <= known


def test_values_are_written_as_people_type_them() -> None:
    told = admin_pb2.Divergence(remedy=admin_pb2.REMEDY_HEALED, sides=[admin_pb2.DivergenceSide(chain=b"\xab", nodes=["n1"])])
    assert (value_of(told, "document"), value_of(told, "position")) == (None, "0.0")
    told.document.space, told.document.key, told.position.epoch, told.position.index = "chat", "lobby", 1, 42
    row = row_of(told)
    assert (row["document"], row["position"], row["remedy"]) == ("chat/lobby", "1.42", "healed")
    assert row["sides"] == [{"chain": "ab", "nodes": ["n1"]}]
    assert {"shard", "shard_id", "node_id"} & row.keys() == {"shard"}


def test_unknown_values_are_null() -> None:
    row = row_of(admin_pb2.Member(match_index=0))
    assert (row["match_index"], row["lag_entries"], row["node_id"], row["replica_id"]) == (0, None, None, 0)
