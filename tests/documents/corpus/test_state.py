"""Tests that operations on lists, dictionaries and records in document state give the same results as in plain Python.

Each idiom runs on an ordinary object in CPython and on a document. Both give the text of the result, or the class of the error.
"""

from __future__ import annotations

import copy
import dataclasses
import json
import re
import textwrap
from collections.abc import Callable
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

import pytest

from cluster.documents.runtime import Code, Invocation
from cluster.errors import InvalidBundle
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded
from tests.documents.corpus.running import REFERENCE


@dataclass
class Player:
    name: str
    hp: int = 9
    tags: list[str] = field(default_factory=list)


SPAN = """
    start: int
    end: int = 0
    length: int = 0
    tags: list[str] = dataclasses.field(default_factory=list)

    def __post_init__(self):
        self.length = self.end - self.start
"""
CLASSES: dict[str, Any] = {"Player": Player, "dataclasses": dataclasses}
exec(f"@dataclasses.dataclass\nclass Span:{SPAN}", CLASSES)

BEGUN = {
    "names": ["b", "a", "c"],
    "scores": {"ann": 3, "bo": 1},
    "players": {"ann": Player("ann"), "bo": Player("bo", 5, ["x"])},
    "grid": [[0, 1], [2, 3]],
    "best": None,
    "team": [],
    "total": 7,
}
TOP = f"""
import dataclasses
from cluster import Command, Document, Record, anyone, field, on

class Span(Record):{SPAN}
class Player(Record):
    name: str
    hp: int = 9
    tags: list[str] = []

class Side(Record):
    members: list[Player]

def touch(stage): pass

class Stage(Document):
    gate = anyone
    sides: list[Side] = []
    names: list[str] = ["b", "a", "c"]
    scores: dict[str, int] = {{"ann": 3, "bo": 1}}
    players: dict[str, Player] = {{"ann": Player("ann"), "bo": Player("bo", 5, ["x"])}}
    grid: list[list[int]] = [[0, 1], [2, 3]]
    best: Player | None = None
    team: list[Player] = []
    total: int = 7

    def tidy(self):
        for player in self.team:
            player.hp += 0  # so players are no constants
        touch(self)

    def count(self):
        return len(self.team)

    def everyone(self):
        return self.players

    def disband(self):
        self.team.clear()
"""

IDIOMS = r"""
self.best = self.players.pop("bo"); self.best.hp += 1; return self.best, self.players
self.best = self.players["bo"]; self.best.hp += 1; del self.players["bo"]; return self.best, self.players
p = self.players["bo"]; self.team.append(p); p.hp = 1; p.tags.append("y"); del self.players["bo"]; return self.team
p = self.players["bo"]; del self.players["bo"]; p.hp = 1; self.team.append(p); p.hp += 1; return self.team, self.players
p = Player("eve"); self.players["eve"] = p; p.hp = 1; p.tags.append("x"); return self.players["eve"]
p = Player("eve"); self.team.append(p); self.players["eve"] = self.team.pop(); p.hp = 1; return self.players["eve"]
for p in self.players.values(): self.team.append(p)\nself.players.clear(); self.team[0].hp = 0; return self.team
self.team = list(self.players.values()); self.players = {p.name: p for p in self.team if p.hp > 99}; return self.team
self.team = sorted(self.players.values(), key=lambda p: p.hp); self.players = {}; self.team[0].hp = 7; return self.team
a, b = self.players["ann"], self.players["bo"]; self.players["ann"], self.players["bo"] = b, a; a.hp = 1; return self.players
self.players["bo"] is self.players["bo"]; p = self.players["bo"]; return p is self.players["bo"], p is self.players["ann"]
names = []; self.names = names; names.append("x"); return self.names, len(names)
hand = []; self.grid.append(hand); hand.append(1); hand += [2]; return self.grid
names = self.names = ["q"]; names.append("r"); return self.names
scores = {}; self.scores = scores; scores["z"] = 1; return self.scores
tags = ["x"]; self.players["eve"] = Player("eve", 1, tags); tags.append("y"); return self.players["eve"].tags
import copy; self.best = copy.copy(self.players["bo"]); self.best.hp = 0; return self.best.hp, self.players["bo"].hp
import dataclasses; self.best = dataclasses.replace(self.players["bo"], hp=0); return self.best.hp, self.players["bo"].hp
self.grid[0] = list(self.grid[1]); self.grid[0].append(7); return self.grid
self.grid = [row[:] for row in self.grid] + [self.grid[0].copy()]; self.grid[0][0] = 9; return self.grid
self.grid[0], self.grid[1] = self.grid[1], self.grid[0]; self.grid[0][0] = 9; return self.grid
self.names += ["d"]; return self.names
self.names.sort(reverse=True); return self.names
self.names[0], self.names[1] = self.names[1], self.names[0]; return self.names
self.names[:2] = ["q"]; return self.names
del self.names[0]; return self.names
del self.names[-2:]; return self.names
self.names *= 2; return self.names
self.names = [*self.names, "d"]; return self.names
self.names = self.names + ["d"]; return self.names
self.names.insert(-1, "z"); return self.names, self.names.index("z"), self.names.count("a")
names = self.names; names.append("x"); return self.names
names = self.names[:]; names.append("x"); return self.names, names
names = list(self.names); names.sort(); return self.names, names
self.names.extend(name.upper() for name in self.names[:2]); return self.names
first, *rest = self.names; return first, rest
while self.names: self.names.pop(0)\nreturn self.names, bool(self.names)
self.names.remove("none"); return self.names
return self.names[99]
return self.names == ["b", "a", "c"], self.names != ["b"], "a" in self.names, self.names < ["c"]
return f"{self.names} {self.scores!r} {self.total:03}"
return list(reversed(self.names)), list(enumerate(self.names)), list(zip(self.names, self.scores))
return sorted(self.names), min(self.names), max(self.names, key=ord), ",".join(self.names)
self.names.clear(); self.names.reverse(); return self.names
self.scores["ann"] += 1; self.scores["eve"] = self.scores.get("eve", 0) + 1; return self.scores
self.scores.update(bo=5); self.scores.update({"eve": 2}); return self.scores
self.scores |= {"eve": 2}; return self.scores, self.scores | {"z": 0}, {"z": 0} | self.scores
return self.scores.pop("ann"), self.scores.pop("none", None), self.scores
return self.scores.pop("none")
return self.scores["none"]
del self.scores["ann"]; return self.scores, "ann" in self.scores, len(self.scores)
for name in list(self.scores): del self.scores[name]\nreturn self.scores
return max(self.scores, key=self.scores.get), sum(self.scores.values()), sorted(self.scores.items(), key=lambda item: item[1])
return {name: score * 2 for name, score in self.scores.items() if score > 1}
return list(self.scores.keys()), self.scores.setdefault("ann", 9)
self.scores = {}; return self.scores, not self.scores
scores = dict(self.scores); scores["ann"] = 99; return self.scores, scores
scores = self.scores.copy(); scores.clear(); return self.scores
return self.scores == {"bo": 1, "ann": 3}, self.scores != {}, list(self.scores), list(reversed(self.scores))
self.players["ann"].hp -= 3; return self.players["ann"].hp
player = self.players["ann"]; player.tags.append("new"); player.hp = 1; return self.players["ann"].tags, self.players["ann"].hp
self.players["eve"] = Player("eve"); self.players["eve"].hp += 1; return self.players["eve"].hp, len(self.players)
for player in self.players.values(): player.hp += 1\nreturn [player.hp for player in self.players.values()]
return [player.name for player in sorted(self.players.values(), key=lambda player: player.hp)]
player = self.players.pop("bo"); player.hp = 0; self.players["bo"] = player; return self.players["bo"].hp, player.hp
span = Span(2, 5); span.tags.append("x"); return span, span.length, Span(1).length, Span(1).tags, Span(end=4, start=1)
span = dataclasses.replace(Span(2, 5), end=9); return span, span.length
best = dataclasses.replace(self.players["ann"], hp=1); self.players["bo"] = best; return best, self.players["ann"]
return dataclasses.replace(self.players["ann"], age=1)
return [each.name for each in dataclasses.fields(self.players["ann"])], dataclasses.fields(Player)[1].default
return dataclasses.fields(Player)[2].default.append("x")
copied = dataclasses.asdict(self.players["bo"]); copied["tags"].append("y"); return copied, self.players["bo"].tags
import heapq; heapq.heapify(self.names); heapq.heappush(self.names, "aa"); return heapq.heappop(self.names), self.names
import heapq; self.names = []; return [heapq.heappush(self.names, x) for x in "dbca"], heapq.heapreplace(self.names, "e")
import heapq; self.names = []; heapq.heappop(self.names); return 1
return Player("ann") == self.players["ann"], Player("ann", tags=["y"]) == self.players["ann"]
return self.best is None or self.best.hp
return self.best.hp
self.grid[0][1] = 5; self.grid.append([9]); return self.grid, sum(map(sum, self.grid))
self.grid = [[0] * 2 for _ in range(2)]; self.grid[1][0] = 4; return self.grid
return [cell for row in self.grid for cell in row], [list(column) for column in zip(*self.grid)]
self.names, self.total = [], self.total + 1; return self.names, self.total
return isinstance(self.names, list), isinstance(self.scores, dict), isinstance(self.names, dict), type(self.total).__name__
match self.names:\n    case [first, *_]: found = first\nreturn found
match self.scores:\n    case {"ann": score}: found = score\nreturn found
return self.scores.keys() == {"ann", "bo"}, self.scores.keys() & {"ann"} == {"ann"}, self.scores.keys() - {"ann"} == {"bo"}
return ("ann", 3) in self.scores.items(), 3 in self.scores.values(), list(self.scores.values())
return any(player.hp > 8 for player in self.players.values()), all(self.names), [not name for name in self.names]
return self.names[1:], self.names[::-1], self.names[-1], self.names[:0]
self.names[::2] = ["x", "y"]; return self.names
del self.names[::2]; return self.names
return self.names * 2, 2 * self.names, ["z"] + self.names, self.names + ["z"]
return self.names <= ["b"], self.names > ["a"], self.names >= ["b", "a", "c"]
return self.names + ("z",)
return {**self.scores, "z": 1}, dict(self.scores, z=2), dict(zip(self.names, range(3)))
return set(self.names) == {"a", "b", "c"}, tuple(self.names), sorted(set(self.names) | {"q"})
return str(self.names), repr(self.scores), "%s" % self.names, "{}".format(self.scores)
return " ".join(self.names), "".join(sorted(self.names)).upper()
best = max(self.players.values(), key=lambda player: player.hp); best.hp = 0; return [each.hp for each in self.players.values()]
for name, player in self.players.items():\n    player.tags += [name]\nreturn [player.tags for player in self.players.values()]
for name in self.names:\n    if name == "a": self.names.remove(name)\nreturn self.names
for name in self.scores:\n    self.scores[name + "x"] = 1\nreturn self.scores
self.scores.popitem(); return self.scores
self.players["ann"].tags = ["a", "b"]; self.players["ann"].tags[0] = "c"; return self.players["ann"].tags
self.players["ann"].hp = self.players["bo"].hp = 4; return self.players["ann"].hp, self.players["bo"].hp
self.names.sort(key=lambda name: -ord(name)); return self.names
return self.names.index("none")
return self.names.pop(99)
self.names.append("a"); self.names.remove("a"); return self.names, self.names.count("a")
self.names.extend("xy"); return self.names
row = self.grid[0]; row[0] += 10; row += [7]; return self.grid
self.grid[0], self.grid[1] = self.grid[1], self.grid[0]; return self.grid
self.grid.sort(key=sum, reverse=True); return self.grid, [0, 1] in self.grid
return sum(self.grid, [])
self.total //= 2; self.total **= 2; self.total -= 1; return self.total, -self.total % 5
import copy; p = copy.copy(self.players["ann"]); p.hp = 1; return self.players["ann"].hp, p.hp
import copy; p = copy.deepcopy(self.players); p["ann"].hp = 1; return self.players["ann"].hp, p["ann"].hp
import copy; g = copy.deepcopy(self.grid); g[0][0] = 9; return self.grid, g
names = sorted(self.players, key=lambda n: self.players[n].hp); return names
return [n for n, p in self.players.items() if "x" in p.tags]
return {p.name: p for p in self.players.values()}["bo"].hp
return sorted(self.players["bo"].tags + ["a"]), self.players["bo"].tags == ["x"], ["x"] == self.players["bo"].tags
self.best = Player("z", 3, ["q"]); self.best.tags.append("r"); return self.best.tags, self.best.hp
a, b = self.names[:2]; return a, b
self.names.sort(); return self.names, self.names[0], max(self.names)
self.names = sorted(self.names); self.names.append("z"); return self.names
self.names = [n for n in self.names if n != "a"]; return self.names
self.names = list(dict.fromkeys(self.names + ["a"])); return self.names
self.names = list(set(self.names) - {"a"}); return sorted(self.names)
self.scores = {k: v for k, v in sorted(self.scores.items(), key=lambda i: -i[1])}; return self.scores
self.scores = dict(sorted(self.scores.items())); return self.scores
from collections import Counter; c = Counter(self.names); c.update(self.names); return c.most_common(1), dict(c)
from collections import deque; d = deque(self.names, maxlen=2); return list(d)
self.scores["x"] = self.scores["y"] = 1; return self.scores
self.scores["ann"], self.scores["bo"] = self.scores["bo"], self.scores["ann"]; return self.scores
x = self.total; x += 1; return self.total, x
self.names += "ab"; return self.names
self.names += ("x",); return self.names
return self.nope
del self.names[:]; return self.names
self.names[5:] = ["x"]; return self.names
self.names[1:2] = []; return self.names
self.names[-1] += "z"; return self.names
self.grid[1] += [5]; return self.grid
for row in self.grid:\n    row.append(0)\nreturn self.grid
for i, row in enumerate(self.grid):\n    self.grid[i] = [x * 2 for x in row]\nreturn self.grid
self.grid.extend([[1], [2]]); self.grid.pop(); return self.grid
return [row[0] for row in self.grid], self.grid[-1][-1], len(self.grid[0]), self.grid[0] + self.grid[1]
return "b" in self.names and "q" not in self.names, self.names.count("a")
return (*self.names, 1), [*self.scores], {*self.names} == {"a", "b", "c"}
return min(self.scores.values()), sum(self.scores.values()) / len(self.scores)
return self.scores.get("none"), self.scores.get("none", 0) + 1
return " & ".join(f"{k}={v}" for k, v in self.scores.items())
return list(map(str.upper, self.names)), list(filter(lambda n: n > "a", self.names))
return sorted(self.names, key=self.names.index), sorted(self.names, key=self.scores.get("x") or len)
return self.players["ann"] in self.players.values(), self.players["ann"] in list(self.players.values())
return self.players["ann"], str(self.players["bo"]), f"{self.players['bo']!r}"
match self.players["bo"]:\n    case Player(name="bo", hp=hp): found = hp\nreturn found
match self.players["bo"]:\n    case Player(name, hp, [tag]): found = name, hp, tag\nreturn found
match self.best:\n    case None: found = "none"\nreturn found
match self.scores:\n    case {"ann": a, **rest}: found = a, rest\nreturn found
match self.names:\n    case ["b", *rest]: found = rest\nreturn found
match self.grid:\n    case [[a, b], [c, d]]: found = a + b + c + d\nreturn found
p = Player("q"); p.tags.append("t"); self.players["q"] = p; return self.players["q"].tags
p = Player("q", tags=["t"]); self.players.update(q=p); return self.players["q"].tags, len(self.players)
p = self.players.setdefault("q", Player("q")); p.hp = 2; return self.players["q"].hp
self.players = {"z": Player("z")}; self.players["z"].hp = 1; return self.players["z"].hp, list(self.players)
del self.players["ann"]; return list(self.players), "ann" in self.players
p = self.players["ann"]; del self.players["ann"]; return p.name
p = self.players.pop("ann"); p.hp = 0; return p.hp, p.tags
x = [p for p in self.players.values()]; x.sort(key=lambda p: p.hp); return [p.name for p in x]
x = list(self.players.values()); x[0].hp = 0; return self.players["ann"].hp
x = max(self.players, key=lambda k: self.players[k].hp); return x
p = self.players["ann"]; p.name += "!"; p.hp *= 2; p.hp //= 4; return p.name, p.hp, self.players["ann"].name
return Player("a") < Player("b")
return {Player("a"): 1}
return Player(), 1
return Player("a", 1, [], 5)
return Player(name="a", nope=1)
return len(self.players["ann"])
import dataclasses; return dataclasses.replace(self.players["ann"], tags=["n"]).tags
total = 0\nfor row in self.grid:\n    for x in row: total += x\nreturn total
while len(self.names) > 1: self.names.pop()\nreturn self.names
self.names.clear(); return self.names, bool(self.names), self.names or "empty", len(self.names)
return self.names.pop(), self.names.pop(0), self.names
return [self.names.pop() for _ in range(2)], self.names
return self.scores.popitem(), self.scores
return next(iter(self.names)), next(iter(self.scores)), list(zip(*self.grid))
self.names.reverse(); return self.names, list(reversed(self.names)), self.names[::-1]
n = self.names; n = n + ["x"]; return self.names, n
n = self.names; n += ["x"]; return self.names
self.scores.update(ann=10, eve=2); self.scores.update([("z", 1)]); return self.scores
self.scores.update((k, v + 1) for k, v in list(self.scores.items())); return self.scores
for k in self.scores: self.scores[k] += 1\nreturn self.scores
for k, v in self.scores.items(): self.scores[k] = v * 2\nreturn self.scores
for n in self.names: self.names.append("x") if len(self.names) < 6 else None\nreturn self.names
return isinstance(self.players["ann"], Player), isinstance(self.names, (list, tuple)), isinstance(self.best, Player)
return type(self.names) is list, type(self.scores) == dict, type(self.players["ann"]).__name__
return repr(self.names), repr(self.grid), str(self.scores), f"{self.names[0]:>5}"
return tuple(self.names) < ("c",), list(self.names) + [1], self.names * 0
return ", ".join(map(str, self.grid[0])), str(self.grid[0])[1:-1]
import bisect; self.names.sort(); bisect.insort(self.names, "bb"); return self.names, bisect.bisect(self.names, "b")
import math; return math.prod(self.scores.values()), math.sqrt(sum(self.scores.values()))
return self.names.copy(), self.scores.copy(), self.names.copy() is self.names
return "%s has %d" % ("ann", self.scores["ann"]), "{ann}".format(**self.scores)
return dict(self.players)["ann"].hp, {**self.players}["bo"].hp, list(self.players.items())[0][0]
return [*self.names][0], (lambda *a: len(a))(*self.names), (lambda **k: k)(**self.scores)
return self.names == self.names[:], self.scores == dict(self.scores), self.names is self.names
return sum(len(p.tags) for p in self.players.values()), any(self.players["bo"].tags), not self.players["ann"].tags
"""
LINES = IDIOMS.strip().splitlines()


def body_of(line: str) -> str:
    body, _, result = line.replace("\\n", "\n").rpartition("return ")
    return f"{body}return str([{result}])"


def in_python() -> list[str]:
    told = []
    for line in LINES:
        names = dict(CLASSES)
        exec(f"def go(self):\n{textwrap.indent(body_of(line), '    ')}", names)
        try:
            told.append(names["go"](SimpleNamespace(**copy.deepcopy(BEGUN))))
        except Exception as error:
            told.append(type(error).__name__)
    return told


def in_documents(lines: list[str]) -> list[str]:
    handlers = "".join(
        f"\n    @on.message\n    def idiom{number}(self, ctx: Command) -> str:\n{textwrap.indent(body_of(line), ' ' * 8)}\n"
        for number, line in enumerate(lines)
    )
    program = loaded(TOP + handlers)
    told = []
    for number in range(len(lines)):
        instance = program.new(DocumentId("stage", "one"))
        for index, channel in enumerate(("", f"idiom{number}"), 1):
            outcome = instance.run(Invocation(channel, b"{}", Principal("ann", "acme"), 1_000, bytes(32), index))
        failed = outcome.error.rpartition("\n")[2].partition(":")[0]
        told.append(json.loads(outcome.answer) if outcome.code is Code.OK else failed)
    return told


LOST = (
    "names = []\nother = names\nself.names = names\nother.append('x')",
    "row = [1]\nself.grid = [row, [2]]\nrow[0] = 5",
    "tags = ['x']\nboth = [tags, Player('eve', 1, tags)]\nself.best = both[1]\nboth[0].clear()",
)


def test_a_change_to_an_already_stored_object_is_not_silently_lost() -> None:
    """In Python it would change the stored object, of which the state has a copy."""
    assert set(in_documents([f"{body}; return 1" for body in LOST])) == {"StaleHandle"}


TWICE = r"""
self.best = self.players["bo"]
self.best = self.players["bo"]; self.best.hp += 1
self.players["new"] = self.players["ann"]; self.players["new"].hp = 0
self.players["ann"].tags = self.players["bo"].tags
self.grid[0] = self.grid[1]; self.grid[0].append(7)
self.grid.append(self.grid[0])
self.grid = [self.grid[0]] * 2
for player in self.players.values(): self.team.append(player)
player = Player("eve"); self.players["eve"] = player; self.best = player
row = [0, 0]; self.grid = [row, row]
def add(player): self.team.append(player)\nadd(self.players["bo"])
"""


PLAIN = r"""
self.best = self.players["bo"]
self.best = self.players["bo"]; self.best.hp += 1; return self.best.hp
player = self.players["bo"]; player.hp = 1; self.team.append(player)
if self.total: self.players["new"] = self.best
self.grid = [[1]]; self.team.append(self.best)
self.best = self.players["bo"]; self.count()
self.sides.append(Side(list(self.team)))
self.sides.append(Side(members=[*self.team])); self.count()
if self.count(): self.sides.append(Side(self.team[:]))
"""
HARMLESS = r"""
self.best = self.players["bo"]; del self.players["bo"]
self.best = self.players["bo"]; self.best = None
self.best = self.players["bo"]; self.tidy()
player = self.players["bo"]; player = Player("x"); self.team.append(player)
self.names = self.names[1:]; self.names.append(self.names[0]); self.total = self.scores["ann"]
self.sides.append(Side(list(self.team))); self.disband()
team = self.team; self.sides.append(Side(list(self.team))); team.clear()
self.sides.append(Side([Player(str(len(list(self.team))))]))
self.best = self.players["bo"]; (everyone := self.players).clear()
self.best = self.players["bo"]; [each.clear() for each in (self.players, self.scores)]
self.best = self.players["bo"]; self.everyone().clear()
self.names = list(self.players)
self.names = sorted(self.players)
self.team.append(Player("new", 1, [*self.players]))
"""


def test_records_built_from_one_list_get_copies_if_it_is_never_mutated(stage: Callable[..., Any]) -> None:
    polls = stage("""
    from cluster import Command, Document, Record, anyone, field, on
    class Poll(Record):
        title: str
        options: list[str]
        votes: dict[str, int] = {}
    class Polls(Document):
        gate = anyone
        polls: list[Poll] = field.public()
        @on.construct
        def begin(self, ctx: Command) -> None:
            options = ["yes", "no"]
            for title in "ab":
                self.polls.append(Poll(title, options))
        @on.message
        def vote(self, ctx: Command, poll: int, option: int) -> dict[str, int]:
            chosen = self.polls[poll]
            name = chosen.options[option]
            chosen.votes[name] = chosen.votes.get(name, 0) + 1
            return chosen.votes
    """)
    assert [polls.answer("vote", poll=1, option=0), polls.answer("vote", poll=0, option=1)] == [{"yes": 1}, {"no": 1}]
    assert [poll["options"] for poll in polls.view()["polls"]] == [["yes", "no"]] * 2


def test_records_that_change_only_before_they_are_stored_may_be_in_many_places(stage: Callable[..., Any]) -> None:
    wall = stage("""
    from enum import Enum
    from cluster import Before, Command, Document, Record, Table, anyone, field, on
    class Phase(Enum):
        OPEN = 1
    class Stroke(Record):
        points: list[int]
        width: int = 1
    class Picture(Record):
        strokes: list[Stroke]
    class Wall(Document, version=2):
        gate = anyone
        strokes: list[Stroke] = field.public()
        gallery: Table[Picture] = field.public()
        phase: Phase = field.public(Phase.OPEN)
        def must_be(self, phase: Phase) -> None:
            assert self.phase is phase and phase is Phase.OPEN
        @on.upgrade(since=1, record=Stroke)
        def narrow(self, ctx: Command, before: Before) -> Stroke:
            return Stroke(before.points)
        @on.message
        def draw(self, ctx: Command, stroke: Stroke) -> None:
            self.must_be(Phase.OPEN)
            stroke.points = [max(0, point) for point in stroke.points]
            stroke.points.append(9)
            stroke.width += 1
            self.strokes.append(stroke)
        @on.message
        def keep(self, ctx: Command) -> None:
            self.gallery.put(Picture(list(self.strokes)))
    """)
    for point in (-1, 2):
        wall.answer("draw", stroke={"points": [point]})
        wall.answer("keep")
    strokes = [{"points": [0, 9], "width": 2}, {"points": [2, 9], "width": 2}]
    assert [picture["strokes"] for picture in wall.view()["gallery"].values()] == [strokes[:1], strokes]


@pytest.mark.parametrize("line", PLAIN.strip().splitlines())
def test_statically_detectable_cases_are_rejected_at_deployment(line: str) -> None:
    with pytest.raises(InvalidBundle, match=r"stored-twice: .* both (players|best|team) and (best|team|players|sides)"):
        in_documents([line if "return" in line else f"{line}; return 1"])


def test_possibly_harmless_code_is_accepted_at_deployment() -> None:
    lines = [f"{line}; return 1" for line in HARMLESS.strip().splitlines()]
    assert in_documents(lines) == ["[1]", "[1]", "StoredTwice", *["[1]"] * 11]


def test_one_object_in_two_places_at_the_end_is_refused() -> None:
    """In Python a later change of one would change the other."""
    lines = TWICE.strip().splitlines()
    told = dict(zip(lines, in_documents([f"{line}; self.tidy(); return 1" for line in lines]), strict=True))
    assert told == dict.fromkeys(lines, "StoredTwice")


@pytest.mark.slow
def test_state_behaves_like_python() -> None:
    told = zip(LINES, in_documents(LINES), in_python(), strict=True)
    assert [line for line in told if line[1] != line[2]] == []


def test_the_reference_has_the_size_of_the_corpus() -> None:
    found = re.search(r"(\d+) idioms", REFERENCE.read_text())
    assert found is not None
    assert int(found[1]) <= len(LINES), "the corpus has lost something"
