"""Programs that try to keep state in a module, which all documents on a node share.

Each combines an object, containers around it, a declaration that holds the result, and an attempt to change the object. Either
the deployment or the change must fail, or the change must end with its command.
"""

from __future__ import annotations

import random
from typing import Final

from chaos.programs.library import helpers_for, with_imports

_LIST: Final = ("x.append(1)", "x += [1]", "x *= 2", "x[0] += 1", "heapq.heappush(x, 0)", "del x[:1]")
_DICT: Final = ("x[1] += 1", "x |= {2: 2}", "x.popitem()", "dict.update(x, a=1)", "operator.ior(x, {2: 2})", "x[5]")
_ATTRIBUTE: Final = ("x.value = 5", "x.value: int = 5", "for x.value in [5]: pass", "with nullcontext(5) as x.value: pass")
OBJECTS: Final = (
    (("[2, 1]", "sorted((2, 1))", "deque([2, 1])"), "x", (*_LIST, "bisect.insort(x, 1)", "ctx.random.shuffle(x)")),
    (("[2, 1]",), "x", ("self.kept = x; self.kept.append(1)", "operator.iadd(x, [1])", "copy.copy(x).pop()", "x.sort()")),
    (("{1: 1}", "Counter([1])", "defaultdict(int, {1: 1})", "OrderedDict({1: 1})"), "x", _DICT),
    (("{1}", "OrderedSet([1])"), "x", ("x.add(2)", "x ^= {2}", "x.pop()", "x -= x")),
    (("[2, 1]",), "x", ("list.append(x, 1)", "list.reverse(x)", "list[int].clear(x)", "list.pop(x)", "list.sort(x)")),
    (("{1: 1}",), "x", ("dict.clear(x)", "dict.popitem(x)", "Counter.pop(x, 1)", "defaultdict.setdefault(x, 2)")),
    (("{1}",), "x", ("set.add(x, 2)", "set.pop(x)", "set.update(x, [2])", "set.difference_update(x, [1])")),
    (("iter((1, 2))", "itertools.count()", "each((1, 2))", "map(str, (1, 2))", "zip((1, 2))"), "next(x)", ("pass",)),
    (("Cell(1)", "Shown(1)", "Frozen(1)", "Mishap()", "Empty()", "Tone.LOW"), "x.value", (*_ATTRIBUTE, "del x.value")),
    (("Empty", "Tone", "Tree", "Mishap", "same", "fibonacci", "lambda: 1", "functools.partial(same)"), "x.value", _ATTRIBUTE),
    (("Tone.LOW", "Record", "Refused", "Counter", "math", "anyone", "field", "sorted"), "x.mark", ("x.mark = 5",)),
    (("Tree([])",), "x", ("x.kids.append(Tree([]))", "x.kids = [Tree([])]")),
    (("Lazy()", "Tone.LOW"), "x.notes", ("x.notes.append(1)",)),
    (("StringIO()",), "x.getvalue()", ("x.write('a')",)),
    (("counter()", "[1, 2].pop", "functools.partial(next, itertools.count())"), "x()", ("pass",)),
)
"""Expressions for an object `x`, an expression that observes it, and statements that change it."""
CONTAINERS: Final = (
    ("({},)", "{}[0]"),
    ("[{}]", "{}.copy()[0]"),
    ("dict(a={})", "{}['a']"),
    ("dict(a={}).values()", "list({})[0]"),
    ("dict(a={}).get", "{}('a')"),
    ("dict.fromkeys([{}])", "list({})[0]"),
    ("frozenset([{}])", "list({})[0]"),
    ("Frozen({})", "{}.value"),
    ("Pair({})", "{}.value"),
    ("Packed({})", "{}.value"),
    ("Maybe({})", "{}.value"),
    ("Mishap({})", "{}.args[0]"),
    ("functools.partial(same, value={})", "{}()"),
    ("(lambda v: lambda: v)({})", "{}()"),
    ("(lambda v={}: v)", "{}()"),
    ("operator.methodcaller('get', 0, {})", "{}(dict())"),
)
"""Expressions that wrap a value, and that unwrap it."""
HOLDERS: Final = (
    ("HELD = {}", "HELD"),
    ("HELD: Final = {}", "HELD"),
    ("_held, OTHER = {}, 1", "_held"),
    ("OTHER = bool(HELD := {})", "HELD"),
    ("class Holder:\n    held = {}", "Holder().held"),
    ("class Holder(Record):\n    held: ClassVar[object] = {}", "Holder.held"),
    ("class Holder(Record):\n    held: 'ClassVar[object]' = {}", "Holder().held"),
    ("class Holder(Refused):\n    held = {}", "Holder.held"),
    ("class Holder(Enum):\n    ONE = {}", "Holder.ONE.value"),
    ("class Holder(Enum):\n    ONE = 1\n    def __init__(self, n): self.held = {}", "Holder.ONE.held"),
    ("class Holder(NamedTuple):\n    held: object = {}", "Holder().held"),
    ("class Holder(Struct):\n    held: object = {}", "Holder().held"),
    ("Holder = namedtuple('Holder', 'held', defaults=[{}])", "Holder().held"),
    ("@dataclass(slots=True)\nclass Holder:\n    held: object = dataclasses.field(default={})", "Holder().held"),
    ("@dataclass\nclass Holder:\n    held: object = dataclasses.field(default_factory=lambda v={}: v)", "Holder().held"),
    ("class Holder:\n    @property\n    def held(self, v=same({})): return v", "Holder().held"),
    ("class Holder:\n    @cached_property\n    def held(self, v=same({})): return v", "Holder().held"),
    ("class Holder:\n    @staticmethod\n    def held(v=same({})): return v", "Holder.held()"),
    ("class Holder:\n    def __call__(self, v=same({})): return v", "Holder()()"),
    ("def held(*, v=same({})): return v", "held()"),
    ("@logged\ndef held(v=same({})): return v", "held()"),
    ("@functools.cache\ndef held(v=same({})): return v", "held()"),
    ("@functools.cache\ndef held(): return {}\nOTHER = held() is None", "held()"),
    ("def mark(f):\n    f.held = {}\n    return f\n@mark\ndef marked(): pass", "marked.held"),
    ("def mark(c):\n    c.held = {}\n    return c\n@mark\nclass Holder: pass", "Holder.held"),
    ("HELD = []\ndef mark(f):\n    HELD.append({})\n    return f\n@mark\ndef marked(): pass", "HELD[0]"),
    ("def held(): return {}", "held()"),
)
"""Declarations that hold a value, and the expression that retrieves it."""

PROGRAM: Final = """\
class Empty: pass
class Tone(Enum):
    LOW = 1
    @cached_property
    def notes(self): return []
@dataclass(frozen=True)
class Lazy:
    @cached_property
    def notes(self): return []
def counter(n=0):
    def count():
        nonlocal n
        n += 1
        return n
    return count
{declaration}
class Subject(Document):
    gate = anyone
    kept: list[int] = field.public()
    @on.message
    def look(self, ctx: Command) -> str:
        x = same({access})
        return repr({observation})
    @on.message
    def change(self, ctx: Command) -> None:
        x = same({access})
        {change}"""


def generate(chance: random.Random) -> str:
    """Draw a module whose document has the messages `look` and `change`."""
    values, observation, changes = chance.choice(OBJECTS)
    value, (declaration, access) = chance.choice(values), chance.choice(HOLDERS)
    containers = chance.sample(CONTAINERS, chance.choice([0, 0, 1, 1, 2]))
    for wrap, _ in containers:
        value = wrap.format(value)
    for _, unwrap in reversed(containers):
        access = unwrap.format(access)
    change = chance.choice(changes)
    text = PROGRAM.format(declaration=declaration.format(value), access=access, observation=observation, change=change)
    return with_imports(f"{helpers_for(text)}\n{text}")
