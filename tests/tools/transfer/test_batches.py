"""Tests that an import adapts to a slow cluster, and gives up only without progress."""

import asyncio

import pytest

from cluster.errors import Unavailable
from cluster.node.system_document import COMMAND_TIMEOUT_MS
from cluster.tools.transfer.batches import ImportBatcher
from cluster.tools.transfer.calls import Report
from cluster.v1.admin_pb2 import ImportDocumentsResponse
from tests.skipped_time import elapsed_s, run

LATE = {"reason": Unavailable.reason, "retryable": True}
TIMEOUT_S = COMMAND_TIMEOUT_MS / 1000


def run_import(count, respond):
    report = Report(pytest.fail)

    async def admin(method, space, documents, source_space):
        return ImportDocumentsResponse(results=await respond([each["key"] for each in documents]))

    async def add_all():
        async with ImportBatcher(admin, "slow", report, dry_run=False) as batches:
            for line in range(count):
                await batches.add(line, {"key": line, "arguments": b"{}"})

    run(add_all())
    return report


@pytest.mark.parametrize(("constructor_s", "largest"), [(0.0001, 256), (0.5, 4)])
def test_batches_are_as_large_as_the_constructor_allows(constructor_s, largest):
    created, sizes, busy_until_s = set(), [], 0.0

    async def construct_in_order(keys):
        nonlocal busy_until_s
        now_s, results = elapsed_s(), []
        sizes.append(len(keys))
        for key in keys:
            busy_until_s = max(busy_until_s, now_s) + (0 if key in created else constructor_s)
            results.append(LATE if busy_until_s > now_s + TIMEOUT_S else {"existed": key in created})
            created.add(key)
        await asyncio.sleep(min(TIMEOUT_S, busy_until_s - now_s))
        return results

    assert run_import(1_500, construct_in_order).transferred == 1_500
    assert max(sizes) == largest


def test_a_batch_is_retried_only_while_it_makes_progress():
    async def accept(count, keys):
        await asyncio.sleep(40)
        return [{}] * count + [LATE] * (len(keys) - count)

    assert run_import(4, lambda keys: accept(1, keys)).transferred == 4
    with pytest.raises(Unavailable):
        run_import(4, lambda keys: accept(0, keys))


def test_the_size_of_batches_does_not_depend_on_how_long_the_import_has_run():
    sizes = []

    async def accept(keys):
        sizes.append(len(keys))
        await asyncio.sleep(0.5)
        return [{}] * len(keys)

    run_import(600, accept)
    assert sizes[:-1] == sorted(sizes[:-1])
