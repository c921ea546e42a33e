"""Tests that new code has a single outcome where Python versions are known to differ. They need no second interpreter."""

import pytest

from cluster.documents.deploy.bundle import FORMAT
from tests.documents.portability.known_differences import PROGRAMS, outcome


@pytest.mark.parametrize("name", PROGRAMS, ids=ascii)
def test_a_program_has_a_single_outcome(name):
    declarations, body, expected = PROGRAMS[name]
    assert outcome(declarations, body, FORMAT)[0] == expected
