"""Tests that only `cluster/shard/replica.py` assigns to the fields of a `ShardReplica`.

A replica goes by many names, so every assignment to an attribute that is named like one of its fields counts, unless the target
is listed here as something else. If your code fails this test, call a method of the replica that says what happened.
"""

import ast
import re

import pytest

from cluster.shard.replica import ShardReplica
from tests.project.checkout import ROOT

CLUSTER = ROOT / "cluster"
FIELDS = frozenset(ShardReplica.__slots__)
NOT_REPLICAS = {
    "announced.applied",
    "parked.applier",
    "permit.id",
    "replica.fanout.paused_reads.replica",
    "watch.node",
    "watch.shard",
}
REACHES_REPLICAS = re.compile(r"ShardReplica|NodeCore")
WORTH_PARSING = re.compile(rf"\.(?<!\bself\.)({'|'.join(sorted(FIELDS))})\b(?![.(\[])")


def find_assignments(source):
    """Return the targets with which this code may assign to a field of a replica, or delete it."""
    found = set()
    for node in ast.walk(ast.parse(source)):
        is_target = isinstance(node, ast.Attribute) and not isinstance(node.ctx, ast.Load)
        if is_target and node.attr in FIELDS and ast.unparse(node.value) != "self":
            found.add(ast.unparse(node))
    return found


@pytest.mark.slow
def test_no_other_module_assigns_to_a_field_of_a_replica():
    found = {}
    for path in sorted(CLUSTER.rglob("*.py")):
        name = path.relative_to(CLUSTER).as_posix()
        source = path.read_text()
        reaches_replicas = name.startswith(("shard/", "node/")) or REACHES_REPLICAS.search(source)
        if name != "shard/replica.py" and reaches_replicas and WORTH_PARSING.search(source):
            found |= dict.fromkeys(find_assignments(source), name)

    assert {target: name for target, name in found.items() if target not in NOT_REPLICAS} == {}
    assert found.keys() == NOT_REPLICAS, "an exception that no code needs could hide an assignment"


@pytest.mark.parametrize(
    ("source", "target"),
    [
        ("parent.split_staging = None", "parent.split_staging"),
        ("replicas[shard].resting = False", "replicas[shard].resting"),
        ("self._replica.malformed_messages += 1", "self._replica.malformed_messages"),
        ("hold = leader.archive = None", "leader.archive"),
        ("old, each.health = each.health, None", "each.health"),
    ],
)
def test_an_assignment_is_found_under_any_name(source, target):
    assert WORTH_PARSING.search(source)
    assert find_assignments(source) == {target}
