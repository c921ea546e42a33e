"""Templates of code that is wrong, extreme or specific to Moot, in the notation of idioms.py.

Such code may have any outcome, as long as it is the same on every replica and affects nothing else. A value of the type `Odd`
may fill any hole. `doubled` values exceed the budget, but stay small enough that an unmetered traversal cannot exhaust memory.
growth.py has the larger ones.
"""

from typing import Final

LITERALS: Final = r"""
datetime: datetime(2024, 10, 27, 2, 30, 0, `0|999`, `timezone(timedelta(hours=2))|UTC|ZoneInfo('Europe/Berlin')`, fold=`0|1`)
float: `1|2**53 + 1`
timedelta: timedelta(microseconds=`1|-1`)
"""

EXPRESSIONS: Final = r"""
Odd: `T` ;; `&T` ;; `object` ;; `&Table[R]` ;; `&Text` ;; `&Tally` ;; [`Odd`] ;; (`Odd`, `Odd`) ;; {`K`: `Odd`} ;; {`Odd`: 1}
Odd: `None|True|...|NotImplemented|object()|self|Row|Color|Point|int|same|len|math|self.assist|'a'.join|list[int]`
Odd: `2**63|-2**63 - 1|2**64|2**2000|10**9|-10**18|1e308|math.nan|-math.inf|-1|0`
Odd: `chr(0xD800)|'x' * 70000|'9' * 5000|'%999999999d'|'{0.n}'|'{:999999999}'|b'x' * 70000|'\r\n'|'ann@acme'`
Odd: Decimal('`NaN|sNaN|Infinity|1E+999999|1E-999999|0E+9999|1.0000000000000000000000000000000000001`')
Odd: `datetime.max|timedelta.max|timedelta.min|date.max|datetime.min.replace(tzinfo=timezone(timedelta(hours=9)))`
Odd: `range(10**18)|itertools.count()|itertools.repeat('a')|iter(int, 1)|list(range(3000))` ;; `each|iter|broken`(`list[T]`)
Odd: `set|frozenset|deque|Counter|OrderedDict.fromkeys`(`list[K]`) ;; `&dict[K, T]`.`keys|values|items`() ;; `Wrap`(`Odd`)
Odd: nested(`Wrap`, `30|33|70|300|1500`) ;; nested(`Wrap`, `31|32|1200|3000`) ;; cyclic(`Wrap`) ;; doubled(`Wrap`, `6|10`)
Odd: nested(`Wrap`, 1200) ;; doubled(`Wrap`, 14)
Odd: Fickle(lambda: `Odd`) ;; Fickle(lambda: `Effect`) ;; (`Effect` for _ in range(2)) ;; (lambda *$a: `Effect`)
Wrap: (lambda $x: `[$x]|($x,)|{'a': $x}|deque([$x])|frozenset([$x])|OrderedDict(a=$x)|{1: $x}.values()|defaultdict(int, a=$x)`)
Wrap: `Cell|Pair|Frozen|Packed|ValueError|KeyError|No|Mishap|Maybe|Shown`
Wrap: (lambda $x: `map(same, $x)|zip($x)|enumerate($x)|each($x)|itertools.chain($x)|functools.partial(same, $x)|Tree([*$x])`)
Effect: `&list[T]`.`clear|pop|reverse`() ;; `&list[T]`.append(`T`) ;; `&dict[K, T]`.`clear|popitem`() ;; `&R`.bump().n
Effect: `&Table[R]`.clear() ;; `&OrderedSet[K]`.pop() ;; throw(`No(1)|StopIteration()|Mishap()|AssertionError()`) ;; endless(0)
Use: `repr|str|format|sorted|list|set|dict|sum|max|len|int|float|bool|bytes|round|abs|next|tuple|Decimal|OrderedSet`(`Odd`)
Use: `copy.copy|copy.deepcopy|dataclasses.replace|Counter|print|fibonacci|statistics.mean|''.join|'{}'.format`(`Odd`)
Use: (same(`Odd`) `==|<|+|*|%|**|<<|-|&|in|is` same(`Odd`)) ;; same(`Odd`)[`Odd`] ;; same(`Odd`)(`Odd`) ;; ('%s' % (`Odd`,))
Use: {`Odd`}
Use: (lambda $f: `$f() == $f()|$f() < $f()|$f() in [$f()]|$f() is $f()|{$f(), $f()}|sorted([$f(), $f()])`)(lambda: `Odd`)
Use: `isinstance|divmod|round|format|sum|min|filter|pow`(`Odd`, `Odd`) ;; sorted(`&list[T]`, key=`Odd`) ;; same(*`Odd`)
bool: (`&I` is `I`) ;; operator.is_(`&I`, `&I`) ;; (`Odd` in `&Table[R]`)
str: `repr|str`(`Use`)
int: self.cached
R: copy.copy(`R`) ;; dataclasses.replace(`R`, tag=`Odd`)
"""

STATEMENTS: Final = r"""
see(`Use`) ;; see(`Use`) ;; see(`Use`) ;; `Use` ;; `Use` ;; see(`Odd`) ;; `a=object` = `Odd` ;; `a=T` = `Odd`
see(`&I` is `&I`)
`@T` = `Odd` ;; `@T` = `&U` ;; `@T` = same(`&T`) ;; del `@T` ;; `@T` `+=|*=|-=` `Odd` ;; same(`Odd`).`n|name|args|value` = `Odd`
`&list[T]`.`append|extend|remove|pop|index|count`(`Odd`) ;; `&list[T]`.sort(key=lambda _: `Effect`) ;; `&R`.name = `str`
`&list[T]`.insert(`Odd`, `+T`) ;; `&list[T]`[`Slice`] = `Odd` ;; `&dict[K, T]`.`update|pop|get|setdefault`(`Odd`)
`&dict[K, T]`[`Odd`] = `+T` ;; `&OrderedSet[K]`.`add|update|discard`(`Odd`) ;; `&Table[R]`.put(`R`) ;; `&Log[R]`.put(`R`)
see(`&Table[R]`.`where|find|count`(`n|tag|name`=`Odd`)) ;; see(`&Table[R]`.`put|get|pop|discard|latest|name_of|order_by`(`Odd`))
`@Table[R]` = `list[R]` ;; `@Table[R]` = `same|copy.copy|copy.deepcopy`(`&Table[R]`) ;; `@Log[R]` = copy.deepcopy(`&Log[R]`)
`&Table[R]`.setdefault(`str`, `R`) ;; `&Tally`.add(`Odd`) ;; `@Text` = `same|copy.copy`(`&Text`) ;; `@str` = `&Text`
`&Text`.edit([(`Index`, `Index`, `str`), (`int`, 0, `str`)], base=ctx.index - `Index`) ;; `&Text`.splice(`Odd`, 0, `str`)
ctx.random.shuffle(`&list[T]`) ;; see(ctx.random.`choice|below|bytes|shuffle|choices`(`Odd`)) ;; `@UUID` = ctx.new_id()
ctx.`after|every`(`timedelta`, self.ring, `Sent`, id=`str`) ;; ctx.at(`datetime`, self.ring, `Sent`) ;; ctx.emit(Told(`Odd`))
ctx.`after|at|every|cron`(`Odd`, self.ring, `Sent`) ;; ctx.after(timedelta(0), self.ring, `Odd`) ;; ctx.`cancel|due|emit`(`Odd`)
see(ctx.`cancel|due`(`self.ring|self.flow|self.flow`)) ;; ctx.emit(Told(`list[int]`), to=self.allows)
ctx.start(self.echo, `Odd`)
ctx.ask(ctx.sender, `Odd`, self.answered, `timedelta`) ;; ctx.send(Subject.receive, `str`, `Sent`)
ctx.start(self.child, `Sent`)
same(ctx).`sender|index|now|cause` = `Odd` ;; assert `bool`, `Odd` ;; if `bool`: return `Odd`
raise `No|Refused|Mishap|ValueError|KeyError|same|Unprintable`(`Odd`) ;; raise `No|Refused`(`&T`) from Mishap(`Odd`)
`&Table[R]`.setdefault(`Odd`, `R`) ;; `Principal.parse|Color|UUID|Blob|Row|Text|Tally|Decimal|date.fromisoformat`(`Odd`)
see(heapq.`heapify|heappop`(`&list[T]`)) ;; see(`&list[I]`[0] is `&list[I]`[-1]) ;; `&dict[K, T]`[`Odd`] ;; `@R` = `*R`
for $x in `Odd`:
>     `...`
for `a=K` in `&dict[K, T]`:
>     `...`
for `a=K` in `&OrderedSet[K]`:
>     `...`
for `a=R` in `&Table[R]`:
>     `...`
for _ in range(`9|40`):
>     `...`
try:
>     `Effect`
> except same(`Odd`):
>     `...`
with Fickle(lambda: `Effect`):
>     `Use`
for _ in range(`7|14|15|16|40`):
>     self.tree = Tree([self.tree])
$t = self.tree
> for _ in range(`7|15|16|40`):
>     $t = $t.kids.append(`Tree([])|Tree([])|self.tree|copy.deepcopy($t)`)
$e = Mishap()
> for _ in range(`3|1500`):
>     try: raise `Mishap|No`(1) from $e
>     except Exception as $f: $e = $f
> raise $e
"""

AWAITS: Final = r"""
await ctx.`all|first`(self.child(ctx, `&Sent`), self.child(ctx, `Sent`)) ;; `a=object` = await self.echo(ctx, `Odd`)
await ctx.`all|first`([self.echo(ctx, $x) for $x in `list[T]`]) ;; await ctx.`sleep|until|all|first`(`Odd`)
$w = ctx.sleep(`timedelta`)
> `...`
> await `$w|ctx.all($w, $w)`
try:
>     await ctx.first(self.child(ctx, `Sent`), ctx.sleep(timedelta(seconds=1)))
> except Cancelled:
>     `...`
"""
