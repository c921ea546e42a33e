"""Checks deployments, rollbacks, restores and forks against a model, in generated runs on a real node."""

from __future__ import annotations

from random import Random

import pytest

from tests.cli.operated_node import operated_node
from tests.operations.driver import Driver
from tests.seeds import first_seed, named_seeds, share

pytestmark = pytest.mark.slow

SEEDS_IN_CI = 1
SEEDS_IN_FULL = 100
STEPS = 20


@pytest.mark.parametrize(
    "seed", named_seeds("OPERATION_SEEDS") or share(range(first_seed(), first_seed() + SEEDS_IN_FULL), SEEDS_IN_CI)
)
async def test_no_value_disappears_unannounced_and_every_history_replays(tmp_path, seed):
    print(f"OPERATION_SEEDS={seed} .venv/bin/pytest tests/operations")
    async with operated_node(tmp_path) as node:
        await Driver(node, Random(seed)).run(STEPS)
