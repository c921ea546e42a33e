"""Tests that the runtime passes every check with generated programs, and that each check detects a planted bug."""

from __future__ import annotations

import gc
import random
from collections import Counter

import pytest

from chaos.checkers.violation import Violation
from chaos.programs import confinement, growth
from chaos.programs.run import SUITES, run_idioms, run_use
from cluster.documents.deploy import class_check
from cluster.documents.handlers.flows import values
from cluster.documents.state.values.dicts import Keyed
from cluster.documents.state.values.record import RecordType
from cluster.documents.views.evaluator import Evaluator
from tests.seeds import seeds, thinned

pytestmark = pytest.mark.slow

PLANTED = {
    "a rollback reorders keys": ("idioms", "rollback", Keyed, "_restore_order", lambda self: None),
    "an await copies state objects": ("idioms", "cpython", values.VariableEncoder, "_path_of", lambda self, value: None),
    "a write leaves views cached": ("mistakes", "views", Evaluator, "invalidate", lambda self, changes: None),
    "a record's size ignores its fields": ("mistakes", "reload", RecordType, "size", lambda self, value: 5),
    "a private field is public": ("mistakes", "output", RecordType, "visibility_of", lambda self, name, viewing: "public"),
    "a module may hold anything": ("sharing", "replay|reload", class_check, "changeable", lambda module: ()),
}
"""For each bug, the suite and the check that detect it, and the attribute that it replaces."""


@pytest.mark.parametrize("suite", SUITES)
@pytest.mark.parametrize("seed", seeds(thinned(range(80), 80)))
def test_generated_programs_pass_every_check(seed: int, suite: str) -> None:
    SUITES[suite](seed)


@pytest.mark.extended
def test_most_messages_are_compared_to_their_end() -> None:
    counts = sum(map(run_idioms, range(8)), Counter[str]())
    assert counts["compared"] > counts["FAILED"] + counts["REFUSED"] + counts["BUDGET"]


@pytest.mark.extended
@pytest.mark.parametrize("bug", PLANTED)
def test_a_planted_bug_fails_a_seed_that_passes_without_it(bug: str) -> None:
    suite, check, *replacement = PLANTED[bug]

    def is_detected(seed: int) -> bool:
        try:
            SUITES[suite](seed)
        except Violation as violation:  # in some seeds, another check fails first
            return str(violation).partition(":")[0] in check.split("|")
        return False

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(*replacement)
        seed = next(filter(is_detected, reversed(range(100, 140))), None)
    assert seed is not None
    gc.collect()  # unloads the program that was compiled with the bug
    SUITES[suite](seed)


@pytest.mark.extended
@pytest.mark.parametrize("use", growth.entries(growth.USES))
def test_every_use_of_an_exponentially_large_value_ends(use: str) -> None:
    run_use(use, random.Random(0))


@pytest.mark.parametrize("use", ["[1].index(x)", "Tone(x)", "OrderedSet([x])", "x == y"])
def test_each_kind_of_traversal_is_bounded(use: str) -> None:
    run_use(use, random.Random(0))


@pytest.mark.extended
def test_an_unmetered_traversal_is_stopped_and_located(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(confinement, "CPU_SECONDS_MAX", 2.0)
    with pytest.raises(Violation, match=r"(?s)^metering: the program ran out of CPU time.*standard_library"):
        run_use(growth.UNMETERED, random.Random(0))
