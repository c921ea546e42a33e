"""Metered replacements for functions of functools, itertools, heapq, bisect, operator, math, statistics and dataclasses.

The results match Python's. Every item is charged before it is consumed, and integers stay below 2**2048.
deploy/allowed_modules.py installs the replacements in the modules that authors import.

Invariant: no iterator reads ahead, except `product`, `permutations` and `combinations`, which consume all of their input first,
as Python's own do.
"""

from __future__ import annotations

import bisect
import dataclasses
import functools
import heapq
import itertools
import math
import operator
import statistics
import typing
from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from types import FunctionType
from typing import Any, Final, NoReturn

from cluster.documents.meter import (
    METER,
    charge,
    charge_since,
    charge_visited,
    check_loading,
    enter_call,
    leave_call,
    with_allowance,
)
from cluster.documents.portable.classes import rebind_methods
from cluster.documents.portable.not_implemented import testable
from cluster.documents.portable.sorting import is_totally_ordered, sort
from cluster.documents.sandbox import rounded_math
from cluster.documents.sandbox.author_builtins import NUMBER_DIGITS_MAX, integer_of, percent
from cluster.documents.sandbox.author_types import EXPRESSION_TYPES, name_of
from cluster.documents.sandbox.builtin_methods import attribute_of, sort_in_place
from cluster.documents.sandbox.costs import COMPARED_PER_STEP, charge_compare, charge_hash, charge_traversal
from cluster.documents.sandbox.formatting import repr_of
from cluster.documents.sandbox.iteration import Lazy, list_of
from cluster.documents.sandbox.operators import (
    NUMBER_BITS_MAX,
    OPERATORS,
    add,
    and_,
    bounded,
    contains,
    is_same,
    lshift,
    mul,
    or_,
    pow_,
    sub,
    xor,
)
from cluster.documents.sandbox.stdlib.trigonometry import ANGLES
from cluster.documents.sandbox.type_expressions import subscripted
from cluster.documents.sandbox.value_identity import first_of, is_alike
from cluster.documents.state import List, Refused
from cluster.documents.state.node import clone
from cluster.documents.stored_formats.rules import (
    LIBRARY_STEPS,
    OWN_NOT_IMPLEMENTED,
    PORTABILITY,
    PORTABLE_CLASSES,
    PYTHON_LIBRARY,
    SHARED_IMMUTABLES,
)
from cluster.documents.truth import tested

_MISSING: Final = object()
_GUARD_BITS: Final = 64
"""Extra bits beyond a float's precision, so that only the final rounding matters."""


# functools and itertools


def reduce(function: Callable[[Any, Any], Any], items: Iterable[Any], /, initial: Any = _MISSING) -> Any:
    """functools.reduce."""
    values = list_of(items)
    if initial is _MISSING:
        if not values:
            raise TypeError("reduce() of empty iterable with no initial value")
        initial = values[0]
        values = values[1:]
    enter_call()
    for value in values:
        charge(1)
        initial = function(initial, value)
    leave_call()
    return initial


class CachedProperty:
    """A `functools.cached_property` whose cache lasts only until the end of the command.

    Reading the property therefore costs the same steps on every replica, regardless of which commands and reads the replica ran
    before. This matters for objects that outlive a command, such as records and Enum members. Identical immutable values share
    one cache entry.
    """

    __slots__ = ("_moot_function", "_moot_name")

    def __init__(self, func: Callable[[Any], Any]) -> None:
        self._moot_function = func
        self._moot_name = name_of(func) if METER.semantics >= PORTABILITY else func.__name__

    def __set_name__(self, owner: type, name: str) -> None:
        self._moot_name = name

    def __get__(self, instance: Any, owner: type) -> Any:
        if instance is None:
            return self
        first = first_of(instance)
        kept = METER.kept.get((id(first), self._moot_name))
        if kept is None:
            value = self._moot_function(instance)
            kept = METER.kept[id(first), self._moot_name] = (first, value)
        return kept[1]

    def __set__(self, instance: Any, value: Any) -> None:
        METER.kept[id(first_of(instance)), self._moot_name] = (instance, value)

    def __delete__(self, instance: Any) -> None:
        if METER.kept.pop((id(first_of(instance)), self._moot_name), None) is None:
            raise AttributeError(self._moot_name)


def cache(function: Callable[..., Any], /) -> Callable[..., Any]:
    """functools.cache. As with `cached_property`, results are cached only until the end of the command."""

    @functools.wraps(function)
    def cached(*arguments: Any, **named: Any) -> Any:
        key = (id(function), charge_hash((arguments, tuple(named.items()))))
        kept = METER.kept.get(key)
        if kept is None:
            kept = METER.kept[key] = (function, function(*arguments, **named))
        return kept[1]

    return cached


def lru_cache(maxsize: Any = 128, typed: bool = False) -> Callable[..., Any]:
    """functools.lru_cache. It evicts nothing before the command ends."""
    return cache(maxsize) if callable(maxsize) else cache


def wraps(wrapped: Callable[..., Any]) -> Callable[[FunctionType], FunctionType]:
    """functools.wraps. It updates a copy of the wrapper, because all documents may share the original."""

    def decorate(wrapper: FunctionType) -> FunctionType:
        if wrapper.__class__ is not FunctionType:
            raise TypeError("wraps can only decorate a function")
        code = wrapper.__code__
        names = wrapper.__globals__
        named = FunctionType(code, names, wrapper.__name__, wrapper.__defaults__, wrapper.__closure__)
        named.__kwdefaults__ = wrapper.__kwdefaults__
        vars(named).update(vars(wrapper))
        return functools.update_wrapper(named, wrapped)  # type: ignore[return-value]

    return decorate


def total_ordering(cls: type) -> type:
    """functools.total_ordering."""
    check_loading("total_ordering")
    return functools.total_ordering(cls)


def _each(items: Iterable[Any]) -> Iterator[Any]:
    for item in items:
        charge(1)
        yield item


class Chain(Lazy[Any]):
    """A metered `itertools.chain`."""

    __slots__ = ()

    def __init__(self, *sources: Iterable[Any]) -> None:
        super().__init__(item for source in sources for item in _each(source))

    @staticmethod
    def from_iterable(sources: Iterable[Iterable[Any]]) -> Lazy[Any]:
        """itertools.chain.from_iterable."""
        return Lazy(item for source in _each(sources) for item in _each(source))


def islice(items: Iterable[Any], /, *bounds: int | None) -> Lazy[Any]:
    """itertools.islice."""
    charge(1)
    return Lazy(item for item in itertools.islice(_each(items), *bounds))


def pairwise(items: Iterable[Any], /) -> Lazy[Any]:
    """itertools.pairwise."""
    return Lazy(pair for pair in itertools.pairwise(_each(items)))


def accumulate(iterable: Iterable[Any], func: Callable[[Any, Any], Any] | None = add, *, initial: Any = None) -> Lazy[Any]:
    """itertools.accumulate."""
    function = add if func is None and METER.semantics >= LIBRARY_STEPS else func
    return Lazy(total for total in itertools.accumulate(_each(iterable), function, initial=initial))


def groupby(iterable: Iterable[Any], key: Callable[[Any], Any] | None = None) -> Lazy[Any]:
    """itertools.groupby, except that each group is a complete list."""

    def groups() -> Any:
        current: Any = _MISSING
        members: list[Any] = []
        for item in _each(iterable):
            value = item if key is None else key(item)
            if members and (with_allowance(charge_compare, value) if METER.semantics >= LIBRARY_STEPS else value) == current:
                members.append(item)
                continue
            if members:
                yield current, members
            current = value
            members = [item]
        if members:
            yield current, members

    return Lazy(groups())


def takewhile(predicate: Callable[[Any], Any], items: Iterable[Any], /) -> Lazy[Any]:
    """itertools.takewhile."""
    return Lazy(item for item in itertools.takewhile(lambda each: tested(predicate(each)), _each(items)))


def dropwhile(predicate: Callable[[Any], Any], items: Iterable[Any], /) -> Lazy[Any]:
    """itertools.dropwhile."""
    return Lazy(item for item in itertools.dropwhile(lambda each: tested(predicate(each)), _each(items)))


def starmap(function: Callable[..., Any], items: Iterable[Any], /) -> Lazy[Any]:
    """itertools.starmap."""
    return Lazy(function(*list_of(row)) for row in _each(items))


def product(*sources: Iterable[Any], repeat: int = 1) -> Lazy[Any]:
    """itertools.product."""
    pools = [list_of(source) for source in sources]
    charge(max(repeat, 0) * (1 + len(pools)))
    return Lazy(row for row in itertools.product(*pools, repeat=repeat) if not charge(1 + len(row)))  # type: ignore[func-returns-value]


def permutations(iterable: Iterable[Any], r: int | None = None) -> Lazy[Any]:
    """itertools.permutations."""
    charge(max(r or 0, 0))
    return Lazy(row for row in itertools.permutations(list_of(iterable), r) if not charge(1 + len(row)))  # type: ignore[func-returns-value]


def combinations(iterable: Iterable[Any], r: int) -> Lazy[Any]:
    """itertools.combinations."""
    charge(max(r, 0))
    return Lazy(row for row in itertools.combinations(list_of(iterable), r) if not charge(1 + len(row)))  # type: ignore[func-returns-value]


def count(start: Any = 0, step: Any = 1) -> Lazy[Any]:
    """itertools.count."""

    def numbers() -> Any:
        value = start
        while True:
            charge(1)
            yield value
            value = add(value, step)

    return Lazy(numbers())


def cycle(items: Iterable[Any], /) -> Lazy[Any]:
    """itertools.cycle."""

    def turns() -> Any:
        seen = []
        for item in _each(items):
            seen.append(item)
            yield item
        while seen:
            yield from _each(seen)

    return Lazy(turns())


def zip_longest(*sources: Iterable[Any], fillvalue: Any = None) -> Lazy[Any]:
    """itertools.zip_longest."""
    return Lazy(row for row in itertools.zip_longest(*map(_each, sources), fillvalue=fillvalue))


def compress(data: Iterable[Any], selectors: Iterable[Any]) -> Lazy[Any]:
    """itertools.compress."""
    return Lazy(item for item in itertools.compress(_each(data), map(tested, _each(selectors))))


def repeat(object: Any, times: int | None = None) -> Lazy[Any]:
    """itertools.repeat."""

    def items() -> Any:
        left = times
        while left is None or left > 0:
            charge(1)
            yield object
            left = None if left is None else left - 1

    return Lazy(items())


# heapq, bisect and operator


def _on_heap(native: Callable[..., Any]) -> Callable[..., Any]:
    """Meter a heapq function that compares along one path of the heap."""

    def on_list(heap: Any, /, *item: Any) -> Any:
        if heap.__class__ is not list:
            raise TypeError("a heap must be a mutable list")
        charge((1 + len(heap).bit_length()) * (1 + charge_traversal([*item, *heap[:1]])))
        return native(heap, *item)

    def guarded(heap: Any, /, *item: Any) -> Any:
        return _on_state(on_list, heap, item) if heap.__class__ is List else on_list(heap, *item)

    return guarded


def _on_state(function: Callable[..., Any], heap: List[Any], item: tuple[Any, ...]) -> Any:
    """Apply a heapq function to a copy of a state list, and write back only the elements that changed."""
    before = list_of(heap)
    after = before.copy()
    found = clone(function(after, *item))
    if len(after) < len(before):
        heap.pop()
    for index, (old, new) in enumerate(zip(before, after, strict=False)):
        if new is not old and (METER.semantics < SHARED_IMMUTABLES or not is_alike(new, old)):
            heap[index] = new
    heap.extend(after[len(before) :])
    return found


def heapify(heap: Any, /) -> None:
    """heapq.heapify."""
    charge_traversal(heap)
    _on_heap(heapq.heapify)(heap)


def nsmallest(n: int, iterable: Iterable[Any], key: Callable[[Any], Any] | None = None) -> list[Any]:
    """heapq.nsmallest."""
    found = list_of(iterable)
    sort_in_place(found, key)
    return found[: max(n, 0)]


def nlargest(n: int, iterable: Iterable[Any], key: Callable[[Any], Any] | None = None) -> list[Any]:
    """heapq.nlargest."""
    found = list_of(iterable)
    sort_in_place(found, key, reverse=True)
    return found[: max(n, 0)]


def merge(*iterables: Iterable[Any], key: Callable[[Any], Any] | None = None, reverse: bool = False) -> Lazy[Any]:
    """heapq.merge."""
    charge(2 * len(iterables))
    comparisons = 1 + len(iterables).bit_length()

    def compared(item: Any) -> Any:
        value = item if key is None else key(item)
        charge(comparisons * (1 + charge_traversal([value])))
        return value

    return Lazy(item for item in heapq.merge(*map(_each, iterables), key=compared, reverse=tested(reverse)))


def _in_order(native: Callable[..., Any]) -> Callable[..., Any]:
    """Meter a bisect function."""

    def guarded(a: Any, x: Any, lo: int = 0, hi: int | None = None, *, key: Callable[[Any], Any] | None = None) -> Any:
        charge((1 + len(a).bit_length()) * (1 + charge_traversal([x])) + len(a) // COMPARED_PER_STEP)
        return native(a, x, lo, hi, key=key)

    return guarded


def itemgetter(item: Any, /, *more: Any) -> Callable[[Any], Any]:
    """operator.itemgetter."""
    charge_traversal((item, *more))
    if more:
        return lambda value: tuple(subscripted(value)[each] for each in (item, *more))
    return lambda value: subscripted(value)[item] if type(value) in EXPRESSION_TYPES else value[item]  # often a sort key


def attrgetter(name: str, /, *more: str) -> Callable[[Any], Any]:
    """operator.attrgetter, restricted to public attributes."""
    _check_public(name, *more)

    def get(value: Any) -> Any:
        found = tuple(reduce(attribute_of, each.split("."), value) for each in (name, *more))
        return found if more else found[0]

    return get


def _check_public(*names: str) -> None:
    charge_visited(sum(len(name) // COMPARED_PER_STEP for name in names if isinstance(name, str)))
    if any(part.startswith("_") for name in names for part in name.split(".")):
        raise ValueError("an attribute that starts with an underscore cannot be accessed by name")


def methodcaller(name: str, /, *args: Any, **kwargs: Any) -> Callable[[Any], Any]:
    """operator.methodcaller, restricted to public methods."""
    _check_public(name)
    return lambda value: attribute_of(value, name)(*args, **kwargs)


def _testing(native: Callable[[Any], bool]) -> Callable[[Any], bool]:
    return functools.wraps(native)(lambda value, /: native(testable(tested(value))))


def _comparing(native: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
    return lambda left, right, /: native(charge_compare(left), right)


# math


def floor(number: Any, /) -> int:
    """math.floor."""
    return integer_of(number, math.floor)


def ceil(number: Any, /) -> int:
    """math.ceil."""
    return integer_of(number, math.ceil)


def trunc(number: Any, /) -> int:
    """math.trunc."""
    return integer_of(number, math.trunc)


def hypot(*coordinates: float) -> float:
    """math.hypot, correctly rounded so that it is the same on every host."""
    charge(1 + 4 * len(coordinates))
    numbers = [abs(float(each)) for each in coordinates]
    largest = max(numbers, default=0.0)
    if not largest or not math.isfinite(largest) or any(map(math.isnan, numbers)):
        return math.hypot(*numbers)
    scale = 53 - math.frexp(largest)[1]  # scale all numbers by one power of two, keeping twice a float's digits
    shifted = [number * 2.0 ** (scale // 2) * 2.0 ** (scale - scale // 2) for number in numbers]
    square = sum(int(number * 2.0**_GUARD_BITS) ** 2 for number in shifted)
    root = math.isqrt(square << 2 * _GUARD_BITS)
    try:
        return math.ldexp(root | (root * root != square << 2 * _GUARD_BITS), -scale - 2 * _GUARD_BITS)
    except OverflowError:
        return math.inf


def dist(one: Iterable[float], other: Iterable[float], /) -> float:
    """math.dist."""
    return hypot(*(left - right for left, right in zip(list_of(one), list_of(other), strict=True)))


def factorial(number: int, /) -> int:
    """math.factorial, limited to results below 2**2048."""
    if number > 300:
        raise OverflowError(f"integers in a document are limited to {NUMBER_BITS_MAX} bits")
    charge(1 + max(number, 0))
    return bounded(math.factorial(number))


def choices(native: Callable[[int, int], int]) -> Callable[[int, int], int]:
    """Meter math.comb or math.perm, and limit it to results below 2**2048."""

    def guarded(number: int, count: int, /) -> int:
        if number > NUMBER_BITS_MAX and count > 1 and min(count, abs(number - count)) > 64:
            raise OverflowError(f"integers in a document are limited to {NUMBER_BITS_MAX} bits")
        charge(1 + max(0, min(number, count)))
        return bounded(native(number, count))

    return guarded


_permutations: Final = choices(math.perm)


def perm(number: int, count: int | None = None, /) -> int:
    """math.perm."""
    return factorial(number) if count is None and METER.semantics >= PYTHON_LIBRARY else _permutations(number, count)  # type: ignore[arg-type]


def lcm(*integers: int) -> int:
    """math.lcm, limited to results below 2**2048."""
    if METER.semantics < LIBRARY_STEPS:
        return math.lcm(*integers)
    found = 1
    for each in integers:
        charge_since(LIBRARY_STEPS, 1)
        found = bounded(math.lcm(found, each))
    return found


def fsum(seq: Iterable[Any], /) -> float:
    """math.fsum."""
    return math.fsum(list_of(seq))


def prod(items: Iterable[Any], /, *, start: Any = 1) -> Any:
    """math.prod."""
    for item in list_of(items):
        start = mul(start, item)
    return start


# dataclasses


def dataclass(cls: type[Any] | None = None, /, **options: Any) -> Any:
    """`dataclasses.dataclass`, with hashable frozen classes.

    The generated methods need Python's `hash` and `NotImplemented`, which authors' modules do not have, so they get their own
    globals. Nothing that an author can observe depends on the hash value.
    """

    def decorate(plain: type[Any]) -> type[Any]:
        check_loading("dataclass")
        own = plain.__dict__.get("__hash__")
        compares = "__eq__" in plain.__dict__
        documented = plain.__doc__ is not None

        made: type[Any] = dataclasses.dataclass(plain, **options)
        if made is not plain and METER.semantics >= PORTABLE_CLASSES:
            rebind_methods(plain, made)
        if issubclass(made, Refused) and not documented:
            made.__doc__ = None  # the generated docstring would become the refusal's message

        current_hash = made.__dict__.get("__hash__")
        if current_hash is not None and current_hash is not own:
            made.__hash__ = _with_python_builtins(current_hash)

        if options.get("order") and METER.semantics >= OWN_NOT_IMPLEMENTED:
            for name in ("__lt__", "__le__", "__gt__", "__ge__"):
                comparison = _with_python_builtins(made.__dict__[name])
                comparison.__qualname__ = f"{made.__qualname__}.{name}"  # for the interpreter's messages
                setattr(made, name, comparison)

        if METER.semantics >= PYTHON_LIBRARY and "__eq__" in made.__dict__ and not compares:
            made.__eq__ = _equality([field.name for field in dataclasses.fields(made) if field.compare])  # type: ignore[assignment]
        return made

    return decorate if cls is None else decorate(cls)


def _with_python_builtins(generated: FunctionType) -> FunctionType:
    """Copy a method that `dataclasses` has generated, without the globals of the author's module."""
    names = {"__builtins__": {"hash": hash, "NotImplemented": NotImplemented}}
    return FunctionType(generated.__code__, names, generated.__name__, generated.__defaults__, generated.__closure__)


def _equality(names: list[str]) -> Callable[[Any, Any], Any]:
    """Build a dataclass's `__eq__` with the behavior of Python 3.13: an object always equals itself, and fields compare by
    `==`.

    Earlier versions also treated identical field objects as equal, but a nan is the same object only until the document is
    reloaded.
    """
    same = " and ".join(f"self.{name} == other.{name}" for name in names) or "True"
    source = f"lambda self, other: self is other or ({same}) if other.__class__ is self.__class__ else NotImplemented"
    return eval(source)  # type: ignore[no-any-return]


def replace(value: Any, /, **changes: Any) -> Any:
    """dataclasses.replace, extended to records."""
    own = getattr(type(value), "_moot_replace", None) if METER.semantics >= PYTHON_LIBRARY else None
    if own is not None:
        return own(value, **changes)
    if METER.semantics >= PORTABILITY and dataclasses.is_dataclass(value):
        for each in dataclasses.fields(value):
            if not each.init and each.name in changes:  # a ValueError before Python 3.13
                raise TypeError(f"field {each.name} is declared with init=False, it cannot be specified with replace()")
    return dataclasses.replace(value, **changes)


def field(**options: Any) -> Any:
    """dataclasses.field."""
    if "doc" in options:  # Python 3.14 accepts it
        raise TypeError("field() got an unexpected keyword argument 'doc'")
    return dataclasses.field(**options)


# typing


def assert_never(arg: Any, /) -> NoReturn:
    """typing.assert_never. Python's own message could include the value's memory address."""
    if METER.semantics < PORTABILITY:
        typing.assert_never(arg)
    raise AssertionError(f"Expected code to be unreachable, but got: {with_allowance(repr_of, arg)}")


# statistics


def _of_data(native: Callable[..., Any]) -> Callable[..., Any]:
    """Meter a function of `statistics`."""

    @functools.wraps(native)
    def guarded(data: Iterable[Any], *more: Any, **named: Any) -> Any:
        items = [_short(item) if isinstance(item, Decimal) else item for item in list_of(data)]
        charge(8 * len(items) + charge_traversal(items))
        try:
            return bounded(native(items, *more, **named))
        except AttributeError as error:  # some versions raise this for the standard deviation of nan or infinity
            if error.name == "numerator" and METER.semantics >= PORTABILITY:
                raise ValueError("inf or nan encountered in data") from None
            raise

    return guarded


def _short(number: Decimal) -> Decimal:
    """Bound a decimal's exponent, because Python expands all its digits to compute an exact sum."""
    if abs(number.adjusted()) >= NUMBER_DIGITS_MAX:
        raise OverflowError(f"statistics functions accept decimals of at most {NUMBER_DIGITS_MAX} digits")
    charge(abs(number.adjusted()) // 4)
    return +number


def _median(native: Callable[[list[Any]], Any]) -> Callable[..., Any]:
    """Wrap a median function of `statistics`. Python's function would sort, so it receives only the middle items."""

    @functools.wraps(native)
    def median(data: list[Any]) -> Any:
        if METER.semantics < PORTABILITY or is_totally_ordered(data):
            return native(data)
        sort(data)
        return native(data[(len(data) - 1) // 2 : len(data) // 2 + 1])

    return median


_plain_fmean: Final = _of_data(statistics.fmean)


def fmean(data: Iterable[Any], weights: Iterable[Any] | None = None) -> float:
    """statistics.fmean. Weighted means follow Python 3.11, because later versions round them differently."""
    if weights is None:
        return _plain_fmean(data)  # type: ignore[no-any-return]
    items = list_of(data)
    factors = list_of(weights)
    charge(8 * len(items))
    if len(items) != len(factors):
        raise statistics.StatisticsError("data and weights must be the same length")
    products = math.fsum(map(mul, items, factors))
    total = math.fsum(factors)
    if not total:
        raise statistics.StatisticsError("sum of weights must be non-zero")
    return products / total


HEAPQ: Final[dict[str, object]] = {
    "heapify": heapify,
    "heappop": _on_heap(heapq.heappop),
    "heappush": _on_heap(heapq.heappush),
    "heappushpop": _on_heap(heapq.heappushpop),
    "heapreplace": _on_heap(heapq.heapreplace),
    "merge": merge,
    "nlargest": nlargest,
    "nsmallest": nsmallest,
}
BISECT: Final[dict[str, object]] = {
    name: _in_order(getattr(bisect, name))
    for name in ("bisect", "bisect_left", "bisect_right", "insort", "insort_left", "insort_right")
}
OPERATOR: Final[dict[str, object]] = {
    "attrgetter": attrgetter,
    "itemgetter": itemgetter,
    "methodcaller": methodcaller,
    **{name: _comparing(getattr(operator, name)) for name in ("eq", "ge", "gt", "le", "lt", "ne")},
    **{name: getattr(operator, name) for name in ("abs", "floordiv", "invert", "neg", "pos", "rshift", "truediv")},
    **{name: _testing(getattr(operator, name)) for name in ("not_", "truth")},
    "add": add,
    "and_": and_,
    "contains": lambda container, item, /: contains(item, container),
    "getitem": lambda container, key, /: subscripted(container)[charge_hash(key)],
    "is_": is_same,
    "is_not": lambda left, right, /: not is_same(left, right),
    "lshift": lshift,
    "mod": percent,
    "mul": mul,
    "or_": or_,
    "pow": lambda base, exponent, /: pow_(base, exponent),
    "sub": sub,
    "xor": xor,
    **{name: OPERATORS[name] for name in ("iadd", "iand", "imul", "ior", "isub", "ixor")},
}
ITERTOOLS: Final[dict[str, object]] = {
    "accumulate": accumulate,
    "chain": Chain,
    "combinations": combinations,
    "compress": compress,
    "count": count,
    "cycle": cycle,
    "dropwhile": dropwhile,
    "groupby": groupby,
    "islice": islice,
    "pairwise": pairwise,
    "permutations": permutations,
    "product": product,
    "repeat": repeat,
    "starmap": starmap,
    "takewhile": takewhile,
    "zip_longest": zip_longest,
}
MATH: Final[dict[str, object]] = {
    **ANGLES,
    "ceil": ceil,
    "comb": choices(math.comb),
    "dist": dist,
    "exp": rounded_math.exp,
    "factorial": factorial,
    "floor": floor,
    "fsum": fsum,
    "hypot": hypot,
    "lcm": lcm,
    "log": rounded_math.log,
    "log10": rounded_math.log10,
    "log2": rounded_math.log2,
    "perm": perm,
    "pow": rounded_math.math_pow,
    "prod": prod,
    "sqrt": math.sqrt,
    "trunc": trunc,
}
STATISTICS: Final[dict[str, object]] = {
    "StatisticsError": statistics.StatisticsError,
    "fmean": fmean,
    **{name: _of_data(_median(getattr(statistics, name))) for name in ("median", "median_high", "median_low")},
    **{
        name: _of_data(getattr(statistics, name))
        for name in ("mean", "mode", "multimode", "pstdev", "pvariance", "stdev", "variance")
    },
}
