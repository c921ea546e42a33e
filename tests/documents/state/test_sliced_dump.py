"""Tests that a dump in slices equals a dump in one piece, whatever runs between the slices, and that slices are bounded."""

from __future__ import annotations

import random
from contextlib import suppress
from decimal import Decimal

import pytest

from cluster.documents.state import FieldOptions, OrderedSet, Record, Table, Text
from cluster.documents.state.locations import settle
from cluster.documents.state.sliced_dump import SlicedDump
from cluster.documents.state.values.record import RecordType


class Row(Record):
    id: int
    cells: list[int]
    note: Text


FIELDS = {
    "rows": (Table[Row], FieldOptions(key="id")),
    "queue": (list[Row | None], []),
    "groups": (dict[str, list[Row]], {}),
    "prices": (dict[Decimal, int], {}),
    "pairs": (dict[tuple[tuple[Decimal], str], int], {}),
    "tags": (OrderedSet[int], FieldOptions()),
    "one": (Row | None, None),
}


def edit(root, chance):
    """Make one random change."""
    rows, queue, groups, prices, pairs, tags, one = map(root.get, FIELDS)
    number, at = chance.randrange(24), chance.randrange(len(queue) + 1)
    price = Decimal(f"{number}.{'0' * chance.randrange(3)}")  # equal keys with different encodings
    new = Row(number, list(range(chance.choice((0, 2, 20)))), Text("a"))
    row = chance.choice([each for each in (*rows, *queue, *groups.get("0", ()), one, new) if each is not None])
    usual = [
        lambda: rows.put(new),
        lambda: queue.insert(at, chance.choice((new, None))),
        lambda: groups.setdefault(str(number % 3), []).append(new),
        lambda: (prices.put(price, at), pairs.put(((price,), ""), at)),
        lambda: tags.add(number),
        lambda: row.cells.insert(number, at),
        lambda: row.cells.__setitem__(slice(at, number), [7] * chance.randrange(12)),
        lambda: row.note.splice(0, 0, "b"),
        lambda: (queue.append(row), queue.pop()),  # dates the row's note without a write to the row
    ]
    removals = [
        lambda: rows.discard(number),
        lambda: rows.put(rows.pop(number)),
        lambda: queue.append(rows.pop(number)),
        lambda: queue.pop(at),
        lambda: groups.pop(str(number)),
        lambda: (prices.pop(price), pairs.pop(((price,), ""))),
        lambda: tags.discard(number),
    ]
    rare = [queue.reverse, lambda: root.set("one", new), chance.choice((rows, queue, prices, tags, row.cells)).clear]
    with suppress(LookupError):
        chance.choice(6 * usual + 3 * removals + rare)()


@pytest.mark.parametrize("slice_bytes", [1, 500, 2_000, 40_000])
@pytest.mark.parametrize("seed", range(3))
def test_slices_give_the_bytes_of_a_whole_dump(make_desk, seed, slice_bytes):
    desk, chance = make_desk(FIELDS), random.Random(seed + slice_bytes)
    for _ in range(15):
        dump = SlicedDump(desk.root, slice_bytes)
        for _ in range(chance.randrange(20)):
            for _ in range(chance.randrange(4)):
                dump.advance()
            desk.begin()
            for _ in range(chance.randrange(6)):
                edit(desk.root, chance)
            settle(desk.journal)
            (desk.journal.commit if chance.random() < 0.8 else desk.journal.rollback)()
        while not dump.advance():
            pass
        assert b"".join(dump.finish()) == desk.root.dump()


@pytest.mark.slow
@pytest.mark.parametrize("length", [15, 16, 65_535, 65_536])
def test_headers_have_their_shortest_form(make_desk, length):
    desk = make_desk({"list": (list[int], [0] * length), "dict": (dict[int, int], dict.fromkeys(range(length), 0))})
    dump = SlicedDump(desk.root, 32 * length)
    while not dump.advance():
        pass
    assert b"".join(dump.finish()) == desk.root.dump()


@pytest.mark.parametrize("count", [200, 2_000])
def test_the_work_of_a_slice_does_not_grow_with_a_nested_container(make_desk, monkeypatch, count):
    desk, encoded, to_plain = make_desk(FIELDS), [0], RecordType.to_plain
    desk.run(lambda root: root.get("groups").put("all", [Row(number, [], Text()) for number in range(count)]))

    def counted(kind, row):
        encoded[-1] += 1
        return to_plain(kind, row)

    monkeypatch.setattr(RecordType, "to_plain", counted)
    dump = SlicedDump(desk.root, 65_536)
    while not dump.advance():
        desk.run(lambda root: root.get("groups")["all"][desk.index].cells.append(1))
        encoded.append(0)
    dump.finish()
    assert max(encoded) < 150
    assert count <= sum(encoded) < 1.1 * count


def test_a_dump_ends_even_if_every_command_discards_it(make_desk):
    desk = make_desk({"cells": (list[int], list(range(100)))})
    dump = SlicedDump(desk.root, 256)
    while not dump.advance():
        desk.run(lambda root: root.get("cells").reverse())
        assert desk.index < 500
    assert b"".join(dump.finish()) == desk.root.dump()
