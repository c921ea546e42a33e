"""Identifies the deployments of one `moot deploy` in the timelines of a project's spaces.

Each of them carries the same batch, which is a digest of all the project's code. A command that is repeated after an
interruption therefore continues its batch.

Invariant: a rollback does not change which batch is the last, so repeating `moot rollback` never goes back twice.
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence
from hashlib import blake2b
from typing import Any, Final, NamedTuple

from cluster.foundation.command_errors import Refused
from cluster.foundation.suggestions import moot

BATCH_BYTES: Final = 8


class LastDeployment(NamedTuple):
    """The spaces that the last deployment of a project has changed.

    standing: those that still have its code, and have earlier code to return to.
    withdrawn: those that are already rolled back.
    created: those that had no code before.
    """

    standing: list[str]
    withdrawn: list[str]
    created: list[str]


def batch_of(codes: Mapping[str, bytes]) -> str:
    """Return the batch of a deployment, given the code hash of each space of the project."""
    text = " ".join(f"{space} {code.hex()}" for space, code in sorted(codes.items()))
    return blake2b(text.encode(), digest_size=BATCH_BYTES).hexdigest()


def find_last_deployment(timelines: Mapping[str, Sequence[Any]]) -> LastDeployment:
    """Find the last deployment of a project, given the `timeline` of each space. The result keeps their order.

    Raises Refused if there is none, or if a space has been given other code since.
    """
    batched = [(space, each) for space, timeline in timelines.items() for each in timeline if each.batch]
    batched.sort(key=lambda pair: pair[1].deployed_at_ms)
    if not batched:
        raise Refused(
            "no space of the project lists a deployment by `moot deploy`",
            next_step=f"roll back each space: {moot('space rollback', 'SPACE')}",
            reason="NO_DEPLOYMENT",
        )

    # The same code may have been deployed before, with other code in between.
    batch = batched[-1][1].batch
    latest = list(itertools.takewhile(lambda pair: pair[1].batch == batch, reversed(batched)))
    changed = dict(reversed(latest))
    began_ms = min(each.deployed_at_ms for each in changed.values())

    found = LastDeployment([], [], [])
    for space, timeline in timelines.items():
        standing = [each for each in timeline if not each.withdrawn]
        current = _of_latest_code(standing)
        if current[-1].deployed_at_ms > began_ms and all(each.batch != batch for each in current):
            raise Refused(
                f"{space} has been given other code since the last `moot deploy`",
                next_step=f"roll that back first: {moot('space rollback', space)}",
                reason="CODE_CHANGED",
            )
        if space not in changed:
            continue
        if changed[space].withdrawn:
            found.withdrawn.append(space)
        elif len(current) == len(standing):
            found.created.append(space)
        else:
            found.standing.append(space)
    return found


def _of_latest_code(deployments: list[Any]) -> list[Any]:
    """Return the last deployments that all have the same code, newest first. A rollback repeats the code that it restores."""
    return list(itertools.takewhile(lambda each: each.code_hash == deployments[-1].code_hash, reversed(deployments)))
