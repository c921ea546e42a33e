"""Templates of well-typed code, which must behave in a document as it does in CPython.

A template is Python with holes in backticks. A hole names a type, which may contain the type variables of `Schema.fits`.

    `T`     an expression               `&T`      an existing variable, field or element
    `#T`    a literal                   `@T`      the same, as the target of an assignment
    `+T`    a value to store            `a=T`     the variable $a, which the holes of later lines may use
    `...`   a block of statements       `a|b`     one of these texts
    `*R`    a record of existing parts  see(x)    prints a value, for comparison
    $a      a unique name

Templates are separated by `;;` or a line break. A line that starts with `>` continues the previous template. In a table of
expressions, each line starts with their type. The type `object` is for values that the state cannot hold.
"""

from typing import Final

LITERALS: Final = r"""
int: 0 ;; 1 ;; 2 ;; 3 ;; -1 ;; 7 ;; 1000 ;; `255|-129|2**31|2**53 - 1|2**53 + 1|2**63 - 1|-2**63`
Index: 0 ;; 0 ;; 1 ;; -1 ;; -1 ;; 2 ;; `-2|3|9|-9|True`
Slice: `|0|1|-1|2|9|-9`:`|0|1|-1|2|9|-9` ;; `|1|-1`::`2|-1|-2`
str: 'a' ;; 'b' ;; 'c' ;; '' ;; `'a/b~0'|'-'|'0'|'01'|'null'|'__proto__'|'-errors'|'[1,2]'`
str: `'é😀ß'|'\x00"\\'|' a,b\n c '|'xy' * 40`
float: 0.0 ;; -0.0 ;; 1.0 ;; 0.1 ;; -2.5 ;; `1e16|1e22|5e-324|1.7e308|1e-7`
bool: True ;; False
bytes: b'' ;; b'a' ;; b'\xff\x00\xfe' ;; b'ab' * 30
Decimal: Decimal('`0|-0|1|1.0|1.00|2.50|-0.001|1E+3|1000|1E-9|12345678901234567890.123`')
date: date(`1, 1, 1|999, 12, 31|1969, 12, 31|2024, 2, 29|9999, 12, 31`)
datetime: datetime(`1, 1, 1|1969, 12, 31, 23, 59, 59, 999000|2024, 10, 27, 0, 30|9999, 12, 31, 23, 59, 59`, tzinfo=UTC)
timedelta: timedelta(`0|1|-1|milliseconds=-1|seconds=90.5|days=99999, milliseconds=1`)
UUID: UUID(int=`0|1|2**128 - 1`)
Principal: Principal('`ann|bob|a.b`', 'acme')
Color: Color.RED ;; Color.GREEN ;; Color['BLUE']
Text: `#str`
Tally: `0|5`
Blob: Blob(`#bytes`, '`text/plain|image/png`')
Optional[T]: None ;; `#T` ;; `#T`
tuple[T, U]: (`#T`, `#U`)
Many[T]: () ;; (`#T`,) ;; (`#T`, `#T`)
list[T]: [`#T`] ;; [`#T`, `#T`] ;; [`#T`, `#T`, `#T`] ;; [`#T` for _ in range(`0|2|4`)]
list[I]: [`#I`] * 3
dict[K, T]: {`#K`: `#T`} ;; {`#K`: `#T`, `#K`: `#T`} ;; {$k: `#T` for $k in `#list[K]`}
OrderedSet[K]: OrderedSet(`#list[K]`)
Table[R]: [dataclasses.replace(`#R`, name=$k, n=ord($k) % 2) for $k in 'bac']
Log[R]: []
"""

EXPRESSIONS: Final = r"""
T: (`T` if `bool` else `T`) ;; copy.deepcopy(`T`) ;; `list[T]`[`Index`] ;; (lambda $x: $x)(`T`) ;; (`T` `or|and` `T`)
T: next(`iter|reversed`(`&list[T]`), `T`) ;; `&dict[K, T]`.get(`K`, `T`) ;; `min|max`(`&list[T]`, key=repr) ;; same(value=`T`)
O: `min|max`(`O`, `O`) ;; `min|max`(`list[O]`, default=`O`)
K: key(`&dict[K, T]`, `Index`) ;; key(`&OrderedSet[K]`, `Index`)
R: dataclasses.replace(copy.deepcopy(`R`), n=`int`) ;; some(`&Table[R]`.`get(|find(name=``str`))
int: (`int` `+|-|*|//|%|&|^` `int`) ;; len(`&list[T]`) ;; len(`&dict[K, T]`) ;; len(`str`) ;; `&list[T]`.`count|index`(`T`)
int: sum(`list[int]`) ;; `int|round|math.floor`(`float` % 99) ;; `str`.`find|count|rfind`(`str`) ;; `&Tally`.value ;; `R`.level
int: `F`.total ;; fibonacci(`int` % 9) ;; `&Table[R]`.count(n=`int`) ;; bisect.bisect(sorted(`list[O]`), `O`) ;; len(`&Text`)
int: pow(`int`, 3, 7) ;; `int`.bit_length() ;; round(`int`, -1) ;; functools.reduce(operator.xor, `list[int]`, 0)
bool: (`T` `==|!=` `T`) ;; (`O` `<|<=|>|>=` `O` <= `O`) ;; (`T` `in|not in` `&list[T]`) ;; (`K` in `&dict[K, T]`) ;; (not `T`)
bool: (`&list[O]` `<|<=|>|>=` `list[O]`) ;; (`&OrderedSet[K]` `<|<=|==|>=` `OrderedSet[K]`) ;; (`&R` is `&R`)
bool: isinstance(`T`, `list|dict|tuple|int|str|(list, dict)|Sequence|Mapping`) ;; `any|all`(`list[T]`) ;; (`str` in `&Table[R]`)
bool: (`&Tally` `<|==|>=` `int`) ;; (`&Text` == `str`) ;; (`T` in `&dict[K, T]`.values()) ;; (`&T` == `&U`)
str: (`str` + `str`)[:99] ;; `str`[`Slice`] ;; `repr|str|format`(`T`)[:99] ;; `str`.`upper|strip|title|casefold|swapcase`()
str: `str`.join(`list[str]`)[:99] ;; ('%s %5r' % (`T`, `U`))[:99] ;; '{0} {x!r:.9}'.format(`T`, x=`U`)[:99] ;; str(`&Text`)
str: `str`.replace(`str`, `str`, 2) ;; format(`int`, '`,|08x|+|_b|^7`') ;; `str`.`zfill|center|expandtabs`(5) ;; `Color`.name
str: (lambda $x: f'{$x} {$x!r:>{4}} {$x=}')(`T`)[:99] ;; format(`Decimal`, '`.2f|,|e`') ;; `datetime`.isoformat()
float: (`float` `+|-|*|/|%` `float`) ;; (`int` / 4) ;; round(`float`, 1) ;; (-`float`) ;; math.fsum(`list[float]`)
Decimal: (`Decimal` `+|-|*` `Decimal`) ;; (`Decimal` / 3) ;; Decimal(`int`) ;; round(`Decimal`, 2) ;; `Decimal`.normalize()
bytes: `str`.encode('`utf-8|utf-16|latin-1`') ;; (`bytes` + `bytes`)[`Slice`]
date: (`date` + `timedelta`) ;; `datetime`.date()
datetime: (`datetime` `+|-` `timedelta`)
timedelta: (`date` - `date`) ;; (-`timedelta`)
Color: Color(`Color`.value) ;; list(Color)[`Index`]
Optional[T]: `T` ;; `&dict[K, T]`.get(`K`)
tuple[T, U]: (`T`, `U`)
Many[T]: tuple(`list[T]`) ;; (*`Many[T]`, `T`)[`Slice`]
list[T]: `list[T]`[`Slice`] ;; (`list[T]` + `list[T]`) ;; [*`list[T]`, `T`] ;; [$x for $x in `list[T]` if $x != `T`] ;; []
list[T]: sorted(`list[T]`, key=repr, reverse=`bool`) ;; list(`reversed|iter|each|deque`(`list[T]`)) ;; `list[T]`.copy()
list[T]: list(`&dict[K, T]`.values()) ;; (`list[T]` * `0|1|2|-1`) ;; list(filter(None, `list[T]`)) ;; copy.copy(`list[T]`)
list[T]: list(itertools.chain(`list[T]`, `list[T]`)) ;; heapq.`nlargest|nsmallest`(2, `list[T]`, key=repr)
list[K]: list(`&dict[K, T]`) ;; list(`&OrderedSet[K]`) ;; sorted(set(`list[K]`), key=repr) ;; list(reversed(`&dict[K, T]`))
list[R]: `&Table[R]`.where(n=`int`) ;; `&Table[R]`.order_by('`n|name`', reverse=`bool`, limit=`None|0|2`) ;; list(`&Log[R]`)
list[R]: `&Table[R]`.latest(`0|1|9`) ;; `&Table[R]`.where(tag=`R`.tag) ;; `&Log[R]`.where(n=`R`.n, name=`str`)
list[str]: `str`.`split|splitlines|rsplit`() ;; `&Table[R]`.names()
dict[K, T]: {**`dict[K, T]`, `K`: `T`} ;; (`dict[K, T]` | `dict[K, T]`) ;; dict(zip(`list[K]`, `list[T]`)) ;; {}
dict[K, T]: dict(sorted(`dict[K, T]`.items(), key=repr)) ;; `dict|copy.copy`(`dict[K, T]`) ;; dict.fromkeys(`list[K]`, `T`)
OrderedSet[K]: (`OrderedSet[K]` `&|-|^` `OrderedSet[K]`) ;; (`OrderedSet[K]` | `OrderedSet[K]`) ;; OrderedSet(`list[K]`)
object: `T` ;; (`T`, [`U`]) ;; {`K`: `object`} ;; [`object`] * 2 ;; Counter(`list[K]`) ;; range(`Index`, `int`, `1|-2`)
object: `int` ** 5 ;; `math.inf|math.nan|None` ;; list(enumerate(`list[T]`, 1)) ;; list(`&dict[K, T]`.items()) ;; {`I`: `T`}
object: datetime(2024, 10, 27, 2, 30, 0, 7, `None|timezone(timedelta(hours=2))|timezone(timedelta(0), 'Z')`)
object: datetime(2024, 10, 27, 2, 30, tzinfo=ZoneInfo('Europe/Berlin'), fold=`0|1`) ;; Stamp(`Local`) ;; [Stamp(`Local`)]
Local: datetime(2024, 10, 27, 2, 30, 0, `0|7`, `UTC|timezone(timedelta(hours=2))`)
object: [($k, list($g)) for $k, $g in itertools.groupby(`list[T]`)] ;; list(itertools.pairwise(`list[T]`)) ;; {`K`}
object: sorted(`&dict[K, T]`.keys() `&|-|^` set(`list[K]`), key=repr) ;; divmod(`int`, `int`) ;; timedelta(microseconds=1)
object: list(reversed(`&dict[K, T]`.`keys|values|items`())) ;; Counter(`list[K]`).most_common(2) ;; frozenset([`K`])
"""

VARIABLES: Final = r"""
`a=T` = `&T` ;; `a=T` = `T` ;; `a=T` = `#T` ;; `a=R` = `&R` ;; `a=R` = `#R` ;; `a=object` = `object` ;; `a=T` = `b=T` = `+T`
`a=list[T]` = `&list[T]` ;; `a=dict[K, T]` = `&dict[K, T]` ;; `a=T`, *`b=list[T]` = `&list[T]` ;; `a=list[T]` = [`&T`]
`a=T` = `&list[T]`.pop(`|0`) ;; `a=K`, `b=T` = `&dict[K, T]`.popitem() ;; `a=T` = `&dict[K, T]`.setdefault(`K`, `+T`)
`a=R` = `&Table[R]`.put(`#R`) ;; `a=R` = `&Table[R]`.pop('`a|b|c`') ;; `a=Table[R]` = `&Table[R]` ;; see(`a=T` := `T`)
`a=R` = `*R` ;; `a=Fact` = `*Fact` ;; `a=F` = `*F` ;; `a=dict[K, T]` = {`K`: `&T`} ;; `a=R` = `&list[R]`.pop()
`a=T` = `#T`
> `@T` = $a
`a=T` = `#T`
> `&list[T]`.append($a)
"""

STATEMENTS: Final = r"""
see(`T`) ;; see(`object`) ;; see(`bool`) ;; see(`str`) ;; see(`int`) ;; see(`list[R]`) ;; see(`list[T]`) ;; see(`dict[K, T]`)
`@T` = `+T` ;; `@T` = `+T` ;; `@I` = `I` ;; `@R` = `+R` ;; `@I` = `@I` = `I` ;; `@T`, `@U` = `+T`, `+U`
`@int` `+=|-=|*=|//=|%=|^=` `int` ;; `@str` += `#str` ;; `@Decimal` `+=|*=` `Decimal` ;; `@Many[T]` += (`T`,)
`&R`.bump().bump(by=`Index`) ;; `&R`.level += 1 ;; `&R`.n = `Index` + 0 ;; `&R`.tag = `R`.tag
`&list[T]`.append(`+T`) ;; `&list[T]`.insert(`Index`, `+T`) ;; `&list[T]`.extend(`each|same|tuple`(`+list[T]`))
`&list[T]`.remove(`T`) ;; see(`&list[T]`.pop(`Index`)) ;; `&list[T]`.`reverse|reverse|clear`() ;; del `&list[T]`[`Slice`]
`&list[T]`[`Slice`] = `+list[T]` ;; `&list[T]`.sort(key=`repr|bool`, reverse=`bool`) ;; `@list[T]` += `+list[T]`
`@list[I]` *= `0|1|2` ;; del `&list[T]`[`Index`] ;; `&list[T]`.append(`&list[T]`.pop(`Index`)) ;; `&list[O]`.sort()
`heapq.heappush|bisect.insort|heapq.heappushpop`(`&list[O]`, `O`) ;; see(heapq.`heapify|heappop`(`&list[O]`))
`&dict[K, T]`[`K`] = `+T` ;; del `&dict[K, T]`[`K`] ;; see(`&dict[K, T]`.pop(`K`, None)) ;; `&dict[K, T]`.clear()
`&dict[K, T]`.update(`+dict[K, T]``|.items()`) ;; `@dict[K, T]` |= `+dict[K, T]` ;; `&dict[K, T]`[`K`] = `&list[T]`.pop()
`&OrderedSet[K]`.`add|add|discard|remove`(`K`) ;; see(`&OrderedSet[K]`.`pop|pop|clear`()) ;; `&OrderedSet[K]`.update(`list[K]`)
`@OrderedSet[K]` `&=|-=|^=` `OrderedSet[K]`
`&Table[R]`.put(`#R`) ;; see(`&Table[R]`.`discard|remove|get`(`str`)) ;; `&Table[R]`.clear() ;; `&Log[R]`.put(`+R`)
`&list[R]`.append(`&Table[R]`.pop('`a|b|c`')) ;; see(`&Table[R]`.`find|count|where`(n=`0|1|2`))
`&Text`.splice(0, `0|1`, `str`) ;; `&Text`.append(`str`) ;; `@Text` `=|+=` `str` ;; `@Tally` `+=|-=` `int`
ctx.emit(Told(`list[int]`)) ;; ctx.after(timedelta(0), self.ring, `Sent`) ;; see(self.assist(ctx, `Sent`))
`@I` = `&I` ;; `@Fact` = `*Fact` ;; see([$x.total for $x in `list[F]`]) ;; see(copy.deepcopy([`&T`, `&T`]))
$t, $r = `&Table[R]`, `+R`
> $t.discard($r.name)
> $t.put($r)
$t = `&Log[R]`
> $t.remove(`same|$t.name_of`(key($t, `Index`)))
$l = `&list[T]`
> $l[0], $l[-1] = $l[-1], $l[0]
$l, $m = `&list[T]`, `&list[T]`
> `a=T` = $l[0]
> $m.append($a)
> `...`
> del $l[0]
$l = `&list[T]`
> $l[:] = `$l[1:] + $l[:1]|reversed($l)|$l|[$x for $x in $l if $x]`
$d = `&dict[K, T]`
> $d[`K`] = $d.pop(key($d, `Index`))
$d = `&dict[K, T]`
> $c = dict($d)
> $d.clear()
> $d.update(reversed($c.items()))
$f = `&list[T]`.append
> $f(`+T`)
$g = defaultdict(list)
> $g[`K`].append(`T`)
> see(dict($g))
if `bool`:
>     `...`
> else:
>     `...`
if `bool` and `bool`:
>     raise `No|No|ValueError|KeyError|Mishap|StopIteration`(`int` % 9)
for `a=T` in `list[T]`[:3]:
>     `...`
>     if `bool`: `break|continue`
> else:
>     see(0)
for `a=K`, `b=T` in list(`&dict[K, T]`.items())[:3]:
>     `...`
for `a=R` in `list[R]`[:3]:
>     $a.n += 1
>     `...`
$n = 0
> while ($n := $n + 1) < 3:
>     `...`
try:
>     `...`
>     raise `No|Mishap|KeyError`(1)
> except (No, Mishap):
>     `...`
> finally:
>     see(`T`)
match `&list[T]`:
>     case [`a=T`, _, *`b=list[T]`] if `#bool`:
>         `...`
>     case [] | [_] as $c:
>         see($c)
match `T`:
>     case Row($a, n=0 | 1) | {'a': $a} | (_, $a) | str($a) | int($a) | dict($a):
>         see($a)
>     case Color.RED | None | Point():
>         `...`
"""

SYNCHRONOUS: Final = r"""
with `Scope(True)|Scope(False)|suppress(LookupError)`:
>     `...`
$n = 0
> def $f(`a=T`, /, *$r, by=1, **$k):
>     nonlocal $n
>     $n += by
>     see(($a, $r, $k, `&T`))
> `$f|logged($f)|functools.partial($f, by=2)`(`#T`, *`#list[U]`, **{'self': 1})
> see($n)
$g = (repr($x) for $x in `&list[T]`)
> `...`
> see(list($g))
for _, `a=T` in zip(range(4), `&list[T]`):
>     `...`
$v = `&dict[K, T]`.`keys|values|items`()
> `...`
> see(list($v))
try:
>     `...`
> finally:
>     `...`
"""
"""Statements that cannot contain an await."""

AWAITS: Final = r"""
await ctx.sleep(timedelta(seconds=1)) ;; await ctx.until(ctx.now)
await ctx.`all|first`(ctx.sleep(timedelta(seconds=1)), ctx.sleep(timedelta(seconds=2)))
`a=Sent` = await self.child(ctx, `Sent`) ;; await self.child(ctx, `&Sent`) ;; `a=T` = await self.echo(ctx, `&T`)
await ctx.all(self.child(ctx, `Sent`), ctx.until(ctx.now)) ;; `a=T`, _ = await ctx.all(self.echo(ctx, `T`), ctx.until(ctx.now))
`a=int` = (await ctx.ask(ctx.sender, `Index` + 0, int, within=timedelta(days=1))).value
"""
