"""Tests for the predicted effects of a rollback, before and after the cluster undoes renames."""

from functools import cache

import pytest
from msgspec import msgpack

from cluster.documents.deploy.bundle import from_source
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.code.deployments import Deployment, space_of
from cluster.shard.model.code.rollbacks import Rollback, RollbackEffects
from cluster.shard.model.code.routes import Route
from tests.node.core.alarm_cluster import AnyLoader

FIELDS = {
    "plain": ["a: str = field.public('')", "b: int = field.public(0)"],
    "x": ["a: str = field.public('')", "b: int = field.public(0)", "x: int = field.public(0)"],
    "y": ["a: str = field.public('')", "b: int = field.public(0)", "y: int = field.public(0)"],
    "swapped": ["a: int = field.public(0, was='b')", "b: str = field.public('', was='a')"],
    "exchanged": ["a: str = field.public('')", "b: int = field.public(0, was='x')", "x: int = field.public(0, was='b')"],
    "retyped": ["a: float = field.public(0.0)", "b: int = field.public(0)"],
    "moved": ["c: str | None = field.public(None, was='a')", "d: int = field.public(0, was='b')"],
    "required": [
        "a: str = field.public('')",
        "b: str = field.public()",
        "c: int = field.public(0)",
        "@on.construct",
        "def begin(self, ctx: Command) -> None: self.b = ''",
    ],
    "reused": ["b: str = field.public('', was='a')", "d: int = field.public(0, was='c')"],
}


@cache
def program(code):
    head = ["from moot import Command, Document, anyone, field, on\nclass Board(Document):", "gate = anyone"]
    return AnyLoader().load(from_source("\n    ".join([*head, *FIELDS[code.decode()]])).encode())


def predict(steps, *, is_eased=True):
    """Predict a rollback after deployments of `FIELDS`, and rollbacks (<)."""
    first, *later = steps.encode().split()
    space = space_of("s", Deployment(first, 0, "", 0))
    for step in later:
        space = space.rolled_back("", 0, returns=True) if step == b"<" else space.with_deployment(Deployment(step, 0, "", 0))
    return Rollback(space, program, is_eased=is_eased).effects()


@pytest.mark.parametrize(("steps", "dropped"), [("x plain y", "y"), ("plain x < y", "y"), ("plain x y <", "xy")])
def test_a_rollback_drops_the_fields_of_just_the_codes_that_it_redirects(steps, dropped):
    assert predict(steps) == RollbackEffects(True, tuple(dropped))


@pytest.mark.parametrize(
    ("steps", "effects"),
    [
        ("plain swapped", RollbackEffects(True)),
        ("x exchanged", RollbackEffects(True)),
        ("required reused", RollbackEffects(True, ("b",), ("a", "b"))),
        ("plain retyped", RollbackEffects(False)),
    ],
)
def test_a_rollback_loses_only_the_renamed_fields_that_cannot_go_back(steps, effects):
    assert predict(steps) == effects


def test_a_renamed_and_widened_field_is_lost_only_before_log_version_9():
    assert predict("plain moved").fields_dropped == ()
    assert predict("plain moved", is_eased=False) == RollbackEffects(True, ("c",), ("a",))


def test_an_ordinary_upgrade_needs_neither_logged_renames_nor_any_code():
    assert Route((b"plain",), (b"plain", b"swapped")).renames({}.__getitem__) == {}


def test_before_log_version_9_the_metadata_has_the_bytes_of_earlier_releases():
    space = space_of("s", Deployment(b"plain", 1, "ann", 5))
    (stored,) = msgpack.decode(ClusterMetadata(spaces=(space,), protocol=8).encode())[2]
    assert stored[-1] == [[b"plain", 1, "ann", 5, [[], "", 100], False, True]]
