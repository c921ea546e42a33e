"""Tests that an object which is briefly in several places ends at the remaining one, where later writes are logged."""

import pytest

from cluster.documents.state import Record
from cluster.documents.state.locations import settle


class Task(Record):
    size: int


class Group(Record):
    tasks: list[Task]


def twice_in_a_dict(named, listed, task):
    named["b"] = task
    del named["b"]


def first_place_in_a_dict(named, listed, task):
    named["b"] = task
    del named["a"]


def three_places(named, listed, task):
    named["b"] = task
    named["c"] = task
    del named["a"]
    del named["b"]


def shifted_list(named, listed, task):
    listed.append(task)
    listed.insert(0, Task(0))
    listed.pop()


def shifted_list_remains(named, listed, task):
    listed.append(task)
    listed.insert(0, Task(0))
    del named["a"]


def cleared_list(named, listed, task):
    listed.append(task)
    named["b"] = task
    listed.clear()
    del named["a"]


def detached_holder(named, listed, task):
    Group([task])
    named["b"] = task
    del named["a"]


def removed_holder(named, listed, task):
    del named["a"]
    group = Group([task])
    named["b"] = task
    group.tasks.clear()


@pytest.mark.parametrize(
    ("move", "path"),
    [
        (twice_in_a_dict, ("named", "a")),
        (first_place_in_a_dict, ("named", "b")),
        (three_places, ("named", "c")),
        (shifted_list, ("named", "a")),
        (shifted_list_remains, ("listed", 1)),
        (detached_holder, ("named", "b")),
        (removed_holder, ("named", "b")),
        (cleared_list, ("named", "b")),
    ],
)
def test_a_later_write_is_logged_at_the_remaining_place(make_desk, move, path):
    desk = make_desk({"named": (dict[str, Task], {}), "listed": (list[Task], [])})
    desk.run(lambda root: root.get("named").put("a", Task(1)))

    def grow(root):
        root.get(path[0])[path[1]].size += 1

    def move_and_grow(root):
        move(root.get("named"), root.get("listed"), root.get("named")["a"])
        grow(root)
        settle(desk.journal)

    for handler in (move_and_grow, grow):
        assert desk.run(handler).operations[-1][1] == (*path, "size")
    assert desk.view()[path[0]][path[1]] == {"size": 3}
    assert desk.journal.size == desk.reloaded().journal.size
