"""Tests that failures and deployments only narrow access, on generated classes."""

import pytest

from chaos.privacy.matrix import Matrix
from chaos.privacy.narrowing.failures import FAILURES
from chaos.privacy.narrowing.trial import Trial
from tests.seeds import extended, first_seed


def failures_of(*numbers):
    matrix = Matrix(first_seed())
    matrix.run_revocations(map(Trial, numbers))
    return matrix.failures


@pytest.mark.slow
@pytest.mark.parametrize("failure", range(len(FAILURES)), ids=list(FAILURES))
@pytest.mark.parametrize("round", [0, *map(extended, range(1, 10))])
def test_no_viewer_gets_more_than_the_deployed_policies_grant(round, failure):
    number = (first_seed() + round) * len(FAILURES) + failure
    for each in failures_of(number):
        pytest.fail(f"moot chaos privacy --seed {first_seed()} --case {each.case}\n{each}")
