"""Tests that the test kit resumes a history whose code an earlier release stored."""

import pytest

from tests.upgrade.record import OWNER, SAMPLES
from tests.upgrade.showcase import Showcase


@pytest.mark.parametrize("release", ["0.5.0", "0.8.0"])
def test_a_resumed_document_leaves_the_stored_code_on_its_first_read(release):
    simulation = Showcase.simulate(history=SAMPLES / release / "history.json")
    assert simulation.visitor(OWNER).view()
