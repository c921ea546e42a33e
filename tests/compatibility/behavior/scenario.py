"""The input that both releases run."""

from typing import NamedTuple


class Scenario(NamedTuple):
    """Code, and the steps to take with it.

    name: the kind and the seed. Modules and spaces include it, so that scenarios can share a process and a cluster.
    files: the source, by path.
    steps: lists of a verb and its arguments. The verbs are methods in the `observe_` module of the kind.
    """

    name: str
    kind: str
    files: dict
    steps: list


def some(random, items, probability=0.5):
    """A random subset, in order."""
    return [item for item in items if random.random() < probability]
