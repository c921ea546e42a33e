"""Tests for links and messages between Python and TypeScript documents under faults."""

from __future__ import annotations

from typing import Any

import pytest

from chaos.authored import single_node
from chaos.sim.authored_seeds import run_seed
from cluster.chaos import Actor, Chaos, Run, eventually, invariant, rule
from cluster.chaos.declaration import Declaration, read_declaration
from cluster.documents.api.document import Document
from cluster.simulate import load
from tests.documents.typescript.project import DOCUMENTS, needs_node, project, with_packages
from tests.seeds import first_seed

pytestmark = needs_node
pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

Classes = dict[str, type[Document]]


@pytest.fixture(scope="module")
def classes(tmp_path_factory: pytest.TempPathFactory) -> Classes:
    installed = with_packages(tmp_path_factory.mktemp("typescript"))
    return {"typescript": load(project(installed, "east")), "python": load(f"{DOCUMENTS / 'west.py'}:West")}


def adding(tested: Any, others: Any) -> Declaration:
    class Adding(Chaos[tested]):
        beside = others

        @rule
        async def add(self, me: Actor) -> None:
            await me.add(amount=me.random.randint(1, 9))

        @invariant
        def nobody_knows_more_than_there_is(self, here: Any) -> None:
            if (there := here.other.value) is not None:
                assert max(there.seen, there.total) <= here.total
                assert here.seen == there.total

        @eventually
        def each_has_heard_all_once_and_seen_the_other(self, here: Any, run: Run) -> None:
            added = sum(call.parameters["amount"] for call in run.calls("add") if call.applied)
            there = here.other.value
            assert there is not None
            assert here.total == there.total == here.seen == there.seen == added > 0

    return read_declaration(Adding)


@pytest.mark.parametrize(("tested", "other"), [("python", "typescript"), ("typescript", "python")])
@pytest.mark.extended
def test_python_and_typescript_documents_follow_each_other_in_a_cluster_with_faults(
    classes: Classes, tested: str, other: str
) -> None:
    assert run_seed(adding(classes[tested], [classes[other]]), first_seed()) is None


@pytest.mark.extended
def test_a_class_in_beside_replaces_the_class_that_the_code_names(classes: Classes) -> None:
    assert single_node.run(adding(classes["python"], [classes["typescript"]]), 0) is None


@pytest.mark.extended
def test_beside_must_list_document_classes_of_other_spaces(classes: Classes) -> None:
    with pytest.raises(TypeError, match="a list of document classes"):
        adding(classes["python"], ["east"])
    with pytest.raises(TypeError, match="in the same space"):
        adding(classes["python"], [classes["python"]])
