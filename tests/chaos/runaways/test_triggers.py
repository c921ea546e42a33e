"""Tests that the table of triggers covers every way in which a node runs author code."""

import inspect

import pytest

from chaos.runaways.bundles import bundle_of
from chaos.runaways.triggers import TRIGGERS, WITHOUT_AUTHOR_CODE
from cluster import on, read
from cluster.foundation.session.operations import Kind
from cluster.shard.model.entries import CommandKind


def decorators(name, group):
    return [f"{name}.{member}" for member, _ in inspect.getmembers(group, inspect.ismethod) if not member.startswith("_")]


def test_every_kind_and_decorator_has_a_trigger_or_runs_no_author_code():
    required = [f"command:{kind.name}" for kind in CommandKind] + [f"operation:{kind.name}" for kind in Kind]
    required += decorators("on", on) + decorators("read", read)
    covered = " ".join([*(trigger.covers for trigger in TRIGGERS.values()), *WITHOUT_AUTHOR_CODE]).split()
    assert set(covered) == set(required), "add a trigger to chaos/runaways/triggers.py"


@pytest.mark.parametrize("name", [name for name, trigger in TRIGGERS.items() if trigger.covers and not trigger.fits])
def test_a_trigger_uses_the_operations_and_decorators_that_it_covers(name):
    trigger = TRIGGERS[name]
    sent = {f"operation:{request.kind.name}" for batch in trigger.recipe for request in batch(1)}
    sent.add("operation:DELIVER")  # only documents send it
    source = bundle_of(trigger.subject.python, version=2)
    for covered in trigger.covers.split():
        assert covered.startswith("command:") or covered in sent or f"@{covered}".encode() in source, covered
