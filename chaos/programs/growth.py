"""Programs that use a value whose size is exponential in the steps that built it, as after repeating `x = [x, x]`.

A metered traversal of such a value exhausts the budget. An unmetered one never ends, so these programs need confinement.py.
"""

from __future__ import annotations

from typing import Final

from chaos.programs.library import helpers_for, with_imports

PAIRS: Final = """
(x, x) ;; [x, x] ;; {1: x, 2: x} ;; deque([x, x]) ;; OrderedDict(a=x, b=x) ;; {1: x, 2: x}.values() ;; {1: x, 2: x}.items()
{1: x, 2: x}.keys().mapping ;; Two(x, x) ;; Twins(x, x) ;; Couple(x, x) ;; Mishap(x, x) ;; No((x, x)) ;; Maybe((x, x))
functools.partial(same, x, x) ;; Two(x, x).method ;; defaultdict(functools.partial(same, x, x)) ;; tuple[x, x]
OrderedDict(a=x, b=x).values()
"""
"""Expressions that contain `x` twice."""
USES: Final = """
repr(x) ;; str(x) ;; f'{x:5}' ;; '%s' % (x,) ;; x == y ;; x < y ;; x is y ;; x in [y] ;; {x} ;; {}[x] ;; sorted([x, y])
max(x, y) ;; [1].index(x) ;; [y].remove(x) ;; [y].count(x) ;; (1,).index(x) ;; deque([1]).remove(x) ;; deque().index(x)
range(3).index(x) ;; copy.deepcopy(x) ;; int(x) ;; float(x) ;; dict([(x, 1)]) ;; Counter([x]) ;; fibonacci(x)
isinstance(1, x) ;; issubclass(x, int) ;; statistics.mean([x]) ;; heapq.heappush([y], x) ;; bisect.bisect([y], x)
'a'.startswith(x) ;; Tone(x) ;; Tone[x] ;; Bits(x) ;; x in Tone ;; UUID(x) ;; Principal.parse(x) ;; Blob(b'', x) ;; Row(x)
OrderedSet([x]) ;; Text(x) ;; d = {}; d |= [(x, 1)] ;; {1: x}.items() & {1} ;; x.count ;; x.missing ;; x(*1) ;; x()
Maybe(x) == Maybe(y) ;; self.items = x ;; self.items.append(x) ;; self.items.index(x) ;; self.items.remove(x)
self.names[x] = 1 ;; self.names.pop(x) ;; self.names.update([(x, 1)]) ;; self.tags.remove(x) ;; self.tags.update([x])
self.tags -= [x] ;; self.rows[x] ;; self.rows.put(x) ;; self.rows.where(name=x) ;; self.rows.order_by(x)
self.rows.setdefault(x, Row('a')) ;; self.rows.latest(x) ;; raise ValueError(x) ;; raise No(x) ;; raise Refused(x)
str(PermissionError(1, x)) ;; assert False, x ;; return x ;; ctx.emit(x) ;; ctx.cancel(x) ;; ctx.due(x)
ctx.after(timedelta(0), x) ;; ctx.ask(ctx.sender, x, self.answered, timedelta(1)) ;; ctx.start(x) ;; ctx.start(self.keep, x)
ctx.start(self.wait, x) ;; ctx.send(Subject.use, 'a', x) ;; ctx.random.below(x) ;; Enum('Made', 'A')(x)
raise PermissionError(1, 'a', x) ;; self.tags & [x]
"""
"""Statements that use two separately built values, `x` and `y`."""
UNMETERED: Final = "heapq.heappop([(), x, y, x])"
"""A use that is known not to end. The cost of a heap operation depends only on the heap's length, its root and the new item."""

PROGRAM: Final = """\
class Tone(Enum):
    LOW = 1
class Bits(Flag):
    LOW = 1
@dataclass(frozen=True, order=True)
class Two:
    left: object
    right: object
    def method(self): pass
class Twins(NamedTuple):
    left: object
    right: object
class Couple(Struct, frozen=True):
    left: object
    right: object
class Row(Record):
    name: str
def grown(shape):
    pair, x = [{pairs}][shape], ()
    for _ in range(40): x = pair(x)
    return x
class Subject(Document):
    gate = anyone
    items: list[int] = field.public([1])
    names: dict[str, int] = field.public()
    tags: OrderedSet[int] = field.public()
    rows: Table[Row] = field.public(key='name')
    @on.answer
    def answered(self, ctx: Command, answer: Maybe[int]) -> None: pass
    async def keep(self, ctx: Command, x: object) -> None:
        await ctx.sleep(timedelta(1))
        same(x)
    async def wait(self, ctx: Command, x: object) -> None:
        await ctx.all(x, x)
    @on.message
    def use(self, ctx: Command, shape: int) -> list[int]:
        x, y = grown(shape), grown(shape)
        {use}
        return []"""


def entries(table: str) -> list[str]:
    """The entries of `PAIRS` or `USES`."""
    return table.strip().replace(" ;; ", "\n").splitlines()


def generate(use: str) -> str:
    """Return a module whose message `use` runs a statement. Its argument `shape` is an index into `PAIRS`."""
    text = PROGRAM.format(pairs=", ".join(f"lambda x: {pair}" for pair in entries(PAIRS)), use=use)
    return with_imports(f"{helpers_for(text)}\n{text}")
