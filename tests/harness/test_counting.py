"""A count of lines or instructions does not depend on the garbage that earlier tests have left."""

import gc

import pytest

from tests.counting import count_lines, counted_instructions


class Garbage:
    def __init__(self):
        self.cycle = self

    def __del__(self):
        self.cycle = None


def count_instructions(call):
    with counted_instructions() as counts:
        call()
    return counts.total()


@pytest.mark.parametrize("count", [count_lines, count_instructions])
def test_finalizers_are_not_counted(count):
    def allocate():
        return [[] for _ in range(2 * gc.get_threshold()[0])]

    clean = count(allocate)
    gc.collect(0)
    Garbage()
    assert count(allocate) == clean
