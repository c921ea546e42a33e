"""A pytest plugin that makes the examples of Hypothesis depend only on the test and on the seed of the run."""

from __future__ import annotations

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from tests.seeds import fuzz_seed, stride

# Every setting in which Hypothesis's own profile for CI differs from its default is explicit, so that `CI` changes nothing.
settings.register_profile(
    "moot",
    derandomize=fuzz_seed() is None,
    max_examples=100 // stride(2),
    database=None,
    deadline=None,
    print_blob=True,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("moot")

# Hypothesis mixes the literals of all imported project modules into its examples, and has no setting against it. An unrelated
# commit, or another selection of tests, would change the examples of a seed.
providers._get_local_constants = lambda: providers._local_constants


@pytest.hookimpl(tryfirst=True)  # before the plugin of Hypothesis reads its option
def pytest_configure(config: pytest.Config) -> None:
    if fuzz_seed() is not None:
        config.option.hypothesis_seed = fuzz_seed()
