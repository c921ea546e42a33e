"""A survey that calls everything reachable from document code with large values, and compares work with steps charged.

    python -m tests.documents.prices.survey count [PATTERN]   prints each call that is charged too little, or has no recipe
    python -m tests.documents.prices.survey compare [PATTERN] prints each call that uses more of the budget than it used to
    python -m tests.documents.prices.survey time [PATTERN]    prints the CPU time of a step for each call, slowest first

With `--full`, it makes every call and compares every format, instead of a sample.

The names come from the allowlist, by way of the differential test. A recipe is a call that succeeds with small values; most are
found by trying. Then each argument in turn is replaced by every other value that the function accepts, at a large size.

Work is counted in lines of Python and in allocated bytes. `count` runs in a process of its own, with limits on memory and CPU
time, because a missing charge may need more of both than the machine has.
"""

import ast
import contextlib
import functools
import gc
import itertools
import re
import resource
import signal
import sys
import time
import tracemalloc
import warnings
from collections import Counter
from collections.abc import Iterator, Sized
from concurrent.futures import Future
from operator import length_hint
from pathlib import Path
from random import Random
from types import BuiltinMethodType, FunctionType, ModuleType
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).parents[1] / "portability"))

import probes
from edge_values import DECLARATIONS

from cluster.documents.deploy import allowed_modules
from cluster.documents.deploy.checks import lint_rules
from cluster.documents.meter import METER, SEMANTICS, Exhausted, uncounted
from cluster.documents.portable import attributes
from cluster.documents.runtime import Settings
from cluster.documents.sandbox.author_types import TYPES_BY_GUARD
from cluster.documents.sandbox.builtin_methods import guarded_method
from cluster.documents.sandbox.exception_messages import charge_caught
from cluster.documents.sandbox.rewrite.instrument import instrument, replaced_methods
from cluster.documents.source import parsed
from cluster.documents.state.values import dicts
from cluster.documents.stored_formats.rules import STEP_ALLOWANCE
from tests.documents.conftest import Stage
from tests.documents.prices.sized_values import (
    COMMON,
    CORE,
    FIXED,
    GENERIC,
    HUGE,
    NEVER_SUCCEEDS,
    ONCE_UNCHARGED,
    PLANTED,
    PORTABLE_SOURCE,
    RECEIVERS,
    RECIPES,
    SIZED,
    SOURCE,
    STATEMENTS,
)
from tests.seeds import sample

SMALL, MEDIUM, LARGE = 3, 200, 4_000
STEPS = 80
"""The budget of a call. It pays for most operations on a medium value, and for few on a large one."""
COMPARED_STEPS = 3_000
"""The budget of a call whose cost is compared between bundle formats."""
SAMPLED_FORMATS = (STEP_ALLOWANCE - 1, SEMANTICS - 1)
"""The formats that a sample compares with the newest: the last one without an allowance, and the previous one."""
STEPS_FREE = 6
LINES_FREE, LINES_PER_STEP = 3_000, 500
BYTES_FREE, BYTES_PER_STEP = 24_000, 8_192
"""The work that a call may do: some for its first steps, and more for each further one.

A large value has more items than what is free, so looking at each without a charge fails."""
LINES_MAX, BYTES_MAX = 25 * LARGE, 1_000 * LARGE
"""The work of looking at large operands once."""
ROUNDS = 16
VARIANTS, SYNTAX_VARIANTS = 1, 10
MEMORY_MAX, CALL_CPU_S_MAX = 1 << 29, 20
"""End a call that would not return. A correct one needs a thousandth of that."""
ARGUMENTS = [*SIZED, *FIXED]
REPLACED = replaced_methods(SEMANTICS)
_OF_COMMAND = re.compile(r"self\.|ctx")
MISSING = (ImportError, NameError, AttributeError, TypeError)
"""The errors of code that uses a feature of a later bundle format."""
LINTED = lint_rules.ATTRIBUTES.keys() - lint_rules.NEWER_ATTRIBUTES


class Call(NamedTuple):
    """A statement over the operands `a`, `b` and so on, with an expression and a size for each operand."""

    statement: str
    operands: tuple[str, ...]
    sizes: tuple[int, ...]

    def __str__(self):
        given = (re.sub(r"\bn\b", str(size), each) + f" of {size}" * ("self." in each) for each, size in self.sized())
        return f"{self.statement} with {'; '.join(given)}".replace("\n", " ")

    def sized(self):
        return zip(self.operands, self.sizes, strict=True)


class Spy:
    def __init__(self, number):
        self.number = number

    def __eq__(self, other):
        return isinstance(other, Spy) and self.number == other.number

    def __lt__(self, other):
        return isinstance(other, Spy) and self.number < other.number

    def __hash__(self):
        return self.number


class TooMuchWork(BaseException):
    """An exception that aborts a call that has executed more lines than any budget in the test allows."""


def statements_of(source):
    """The top-level statements of a source, with a separate one for each imported name."""
    for node in ast.parse(source).body:
        for name in getattr(node, "names", [None]):
            node.names = [name]
            yield ast.unparse(node)


class Lab:
    """A harness that runs calls inside real commands and rolls them back. It has one document for each size.

    format: a bundle format for `PORTABLE_SOURCE`, or 0 for `SOURCE` in the newest.
    steps: the budget of a call. allowance: its allowance for formerly free work.
    """

    def __init__(self, format=0, steps=STEPS, allowance=0):
        self._format, self._steps, self._allowance = format or SEMANTICS, steps, allowance
        self._stages = {}
        self._values = {}
        source = PORTABLE_SOURCE if format else SOURCE.replace("*\n", f"{', '.join(allowed_modules.AUTHOR_NAMES)}\n", 1)
        stage = Stage(source, Settings(steps_max=10**7), format=self._format)
        self._channel = stage.program.declaration.channels["go"]
        self._names = self._channel.function.__globals__
        self._names |= {"spies": lambda count: [Spy(number) for number in range(count)]}
        # Python 3.14 caches the hash of a tuple, so the items are hashed one by one.
        self._names |= {"copy_for_free": list, "hash_for_free": lambda items: sum(map(hash, items))}
        for statement in statements_of(f"from cluster import {', '.join(allowed_modules.AUTHOR_NAMES)}\n{DECLARATIONS}"):
            with contextlib.suppress(*MISSING if self._format < SEMANTICS else ()):
                self._execute(statement)
        self.function = functools.cache(self._function)
        for size in (SMALL, MEDIUM, LARGE):
            self._stages[size] = made = object.__new__(Stage)
            made.program, made.instance, made.index = stage.program, stage.program.new(stage.instance._id), 0
            made.create()
            self._channel.function = lambda document, ctx, size=size: self._names["fill"](document, size)
            made.answer("go")

    def _execute(self, source):
        tree = instrument(parsed(source.encode()), semantics=self._format)
        exec(compile(tree, "prices", "exec", dont_inherit=True), self._names)

    def _function(self, statement, count=0):
        self._execute(f"def probe(self, ctx, n, {', '.join('abcdef'[:count])}):\n    {statement}")
        return self._names["probe"]

    def inside(self, size, action):
        """The result of `action(document, ctx)` in a command on the document of this size."""
        result = Future()

        def handler(document, ctx):
            try:
                result.set_result(action(document, ctx))
            except Exception as error:
                result.set_exception(error)
            raise Exhausted("steps")

        self._channel.function = handler
        self._stages[size].index = 2  # every command draws the same random numbers
        self._stages[size].run("go")
        return result.result(timeout=0)

    def value(self, expression):
        return self.inside(SMALL, lambda *place: self.function(f"return {expression}")(*place, SMALL))

    def _operands(self, call, place):
        """The values of the operands. Large ones are used again, as long as no call has changed their length."""
        for key in enumerate(call.sized()):
            _, (expression, size) = key
            value, length = self._values.get(key, (None, -1))
            if value is None or len(value) != length:
                value = self.function(f"return {expression}")(*place, size)
                if size > SMALL and isinstance(value, Sized) and "self." not in expression and "Ordered" not in expression:
                    self._values[key] = value, len(value)
            if type(value) is list:  # with room to grow, or the next `append` would allocate all of it again
                value.append(None)
                value.pop()
            yield value

    def run(self, call, observer=None):
        """Make a call, and take the items of an iterator that it returns. Returns the error that it ended with, or None.

        observer: runs the function that it is given, which makes the call.
        """
        function = self.function(call.statement, len(call.operands))

        def action(*place):
            with uncounted():
                operands = list(self._operands(call, place))

            def make():
                METER.steps_left = METER.steps_allowed = self._steps
                METER.allowance_left = self._allowance
                try:
                    result = function(*place, 0, *operands)
                    if isinstance(result, Iterator):
                        self._names["drained"](result)
                except Exception as error:
                    with contextlib.suppress(Exhausted):
                        charge_caught(error)
                    return type(error)
                except (Exhausted, TooMuchWork) as error:
                    return type(error)
                return None

            return make() if observer is None else observer(make)

        sizes = [size for each, size in call.sized() if _OF_COMMAND.search(each)]
        if _OF_COMMAND.search(call.statement):
            sizes += [SMALL, *call.sizes]
        if sizes:
            return self.inside(max(sizes), action)
        METER.begin(STEPS, 64, self._format)  # it needs no document, and this is several times faster
        try:
            return action(None, None)
        finally:
            METER.end()

    def cost(self, call):
        """The steps of the budget that a call uses, or None if it fails or this format lacks one of its operands."""
        try:
            return self.run(call, budget_used)
        except MISSING:
            return None

    def tried(self, statement, operands):
        return self.run(Call(statement, operands, (SMALL,) * len(operands)))


def overwork(make):
    """What is wrong with the work of a call, or nothing.

    A call may copy its operands once if that uses up the budget, which ends the command, or into the text of an error.
    """

    def trace(frame, event, argument):
        if next(left, False):  # a counter would allocate, which tracemalloc makes slow
            return trace
        raise TooMuchWork

    left = itertools.repeat(True, LINES_MAX)
    tracemalloc.start()
    sys.settrace(trace)
    error = make()
    sys.settrace(None)
    _, allocated = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    steps, lines = METER.steps_charged, LINES_MAX - length_hint(left)
    paid, is_last = max(steps - STEPS_FREE, 0), bool(METER.limit)
    if steps < 0:
        return f"adds {-steps} steps to the budget"
    if error is MemoryError or allocated > (BYTES_MAX if error else BYTES_FREE + BYTES_PER_STEP * paid):
        return f"{'too many' if error is MemoryError else allocated} bytes for {steps} steps"
    if error is TooMuchWork or (lines > LINES_FREE + LINES_PER_STEP * paid and not is_last):
        return f"{lines} lines for {steps} steps"
    return ""


def callables(lab):
    """Everything that an author can call: its name, the text of a call up to its arguments, and its receivers."""
    imported = [*(name for name, _ in probes.functions()), *allowed_modules.AUTHOR_NAMES, "type", "hash"]
    imported += [f"zoneinfo.{name}" for name in allowed_modules.NAMES["zoneinfo"]]
    named = [*probes.VALUES["class"], *imported, *GENERIC]
    owners, seen = {}, {}
    for owner in dict.fromkeys([*SIZED, *RECEIVERS, *named, *probes.EVERY_VALUE]):
        value = lab.value(owner)
        native = TYPES_BY_GUARD.get(value, value) if isinstance(value, FunctionType | type) else value
        is_class = isinstance(native, type) or hasattr(native, "__origin__")
        group = owners.setdefault(id(native) if is_class else type(native), (native, is_class, []))[2]
        if (not group or owner in SIZED) and not isinstance(value, ModuleType):
            group.append(owner)
        if owner in named and callable(value) and id(value) not in seen:
            seen[id(value)] = value
            yield owner, f"{owner}(", []
    for native, is_class, group in sorted((each for each in owners.values() if each[2]), key=lambda each: each[1]):
        for name, method in lab.inside(SMALL, functools.partial(methods, lab.function(f"return {group[0]}"), native)):
            function = getattr(method, "__func__", None) or getattr(method, "args", [method])[0]
            if is_class and id(function) in seen:  # it was called on a value already
                continue
            seen[id(function)] = function
            if isinstance(method, BuiltinMethodType) and not is_class:
                unbound = getattr(type(native), name, None)
                seen[id(unbound)] = unbound
            if not is_class:
                yield f"{type(native).__name__}.{name}", f"a.{name}(", group
                continue
            written, kind = f"{group[0]}.{name}", getattr(native, "__origin__", native)
            held = [
                each[0] for value, _, each in owners.values() if each and isinstance(kind, type) and is_instance(value, kind)
            ]
            unbound = held and probes.needs_receiver(kind, name)
            yield (written, f"{written}(a, ", held[:1]) if unbound else (written, f"{written}(", [])


def is_instance(value, kind):
    with contextlib.suppress(TypeError):  # a TypedDict refuses the question
        return isinstance(value, kind)


def methods(read, native, *place):
    """The methods that authors have of a value, by name, with those that it inherits."""
    value, found = read(*place, SMALL), []
    for name in dir(native):
        if (name[0] != "_" or name in probes.NAMED_TUPLE) and name not in LINTED:
            with contextlib.suppress(AttributeError, TypeError, ValueError):
                owner = attributes.owner_of(native if isinstance(native, type) else value, name)
                found.append((name, guarded_method(owner, name) if name in REPLACED else getattr(owner, name)))
    return [(name, method) for name, method in found if callable(method)]


def recipes(lab, name, written, receivers):
    """Calls of a function with small values, as a statement and its operands: for each number of arguments, the best one."""
    held = tuple(receivers[:1])

    def call(arguments):
        keywords = [each for each in arguments if re.match(r"\w+=", each)]
        operands = (*held, *(each for each in arguments if each not in keywords))
        return f"return {written}{', '.join([*'abcdef'[len(held) : len(operands)], *keywords])})", operands

    given = [call(arguments) for end, arguments in RECIPES.items() if re.search(rf"(?:^|\.)(?:{end})$", name)]
    found = {}
    for count in range(4):
        choices = ARGUMENTS if count == 1 else CORE if count == 2 else CORE[:3]
        for statement, operands in map(call, itertools.product(choices, repeat=count)):
            error = lab.tried(statement, operands)
            if error is not TypeError and (error is None or count not in found):
                found[count] = statement, operands, error
            if error is None:
                break
        if len(found) == 3:  # it takes any number
            break
    return [*((*each, lab.tried(*each)) for each in given), *found.values()]


def variants(found, receivers):
    """The recipes, and each with one operand replaced by another value: the statement, the operands and the place of that one.

    The first list has the recipes themselves on every receiver. A place is varied in the first recipe that has it.
    """
    own, others, done = [], [], 0
    for statement, operands, _ in found:
        for place, operand in enumerate(operands):
            is_receiver = receivers and place == 0
            for other in receivers if is_receiver else dict.fromkeys([operand, *ARGUMENTS]) if place >= done else [operand]:
                changed = statement, (*operands[:place], other, *operands[place + 1 :]), place
                (own if is_receiver or other == operand else others).append(changed)
        done = max(done, len(operands))
    return own, others


def scaled(statement, operands, place):
    """One call at each size, and with each huge value."""
    small, sized = (SMALL,) * len(operands), [each in SIZED for each in operands]
    for size in (MEDIUM, LARGE) if sized[place] else ():
        yield Call(statement, operands, (*small[:place], size, *small[place + 1 :]))
    if sum(sized) > 1 or not sized[place]:
        yield Call(statement, operands, (LARGE,) * len(operands))
    for huge in HUGE.get(operands[place], ()):
        yield Call(statement, (*operands[:place], huge, *operands[place + 1 :]), small)


def operations(lab, pattern, in_full):
    """For each function and each piece of syntax: its name, whether it has a recipe, and its calls.

    Unless `in_full` is set, it has only a sample of the calls with other values than those of the recipes.
    """

    def calls(own, others, most):
        Random(0).shuffle(others)
        for statement, operands, place in [*own, *sample(others, most, in_full)]:
            if lab.tried(statement, operands) is not TypeError:
                yield from scaled(statement, operands, place)

    for statement, *operands in [*ONCE_UNCHARGED, *PLANTED.values()]:
        if re.search(pattern, statement):
            yield statement, True, [call for at in range(len(operands)) for call in scaled(statement, tuple(operands), at)]
    for name, written, receivers in callables(lab):
        if re.search(pattern, name):
            found = recipes(lab, name, written, receivers)
            errors = [error for *_, error in found]
            errors += [lab.tried(each, (one, *operands[1:])) for each, operands, _ in found for one in receivers[1:]]
            has_recipe = None in errors or Exhausted in errors or re.fullmatch(NEVER_SUCCEEDS, name)
            small = [Call(statement, operands, (SMALL,) * len(operands)) for statement, operands, _ in found]
            yield name, has_recipe, [*small, *calls(*variants(found, receivers), VARIANTS)]
    for count in (1, 2):
        for statement in [*(f"return {each}" for each in probes.OPERATIONS[count]), *STATEMENTS[count]]:
            if re.search(pattern, statement):
                every = [each for each in itertools.product(ARGUMENTS, repeat=count) if is_common(*each)]
                others = [(statement, each, at) for each in every for at in range(count)]
                yield statement, True, list(calls([], others, SYNTAX_VARIANTS))


def is_common(left, right=None):
    """Whether operands are worth a call: an operator takes equal types, or one of a few beside another."""
    return right in (None, left) or not {left, right}.isdisjoint(COMMON)


def count(lab, pattern, in_full):
    """Print what is wrong, and at last the numbers of names and of calls."""
    names = calls = 0
    for name, has_recipe, found in operations(lab, pattern, in_full):
        names += 1
        if not has_recipe:
            print(f"{name}\thas no recipe")
        for call in dict.fromkeys(found):
            calls += 1
            print(call, file=sys.stderr, flush=True)  # the last line names a call that ends the process
            signal.setitimer(signal.ITIMER_PROF, CALL_CPU_S_MAX)
            if lab.run(call, overwork) and (wrong := lab.run(call, overwork)):  # the first run may have filled a cache
                print(f"{' '.join(name.split())}\t{call}: {wrong}", flush=True)
    print(names, calls)


def budget_used(make):
    """The steps of a call that the allowance did not cover, or None if the call fails."""
    return None if make() else COMPARED_STEPS - METER.steps_left


def compare(lab, pattern, in_full):
    """Print each call that uses more of the budget in the newest format than in an earlier one, and at last the totals."""
    dicts.INSERT_STEPS = 0  # format 6 takes this from the budget on purpose; test_formats.py checks it
    newest = Lab(SEMANTICS, COMPARED_STEPS, Settings().steps_max)
    earlier = {format: Lab(format, COMPARED_STEPS) for format in (range(1, SEMANTICS) if in_full else SAMPLED_FORMATS)}
    compared = Counter()
    for name, _, found in operations(lab, pattern, in_full):
        # Earlier formats would not return from a call with a huge value.
        calls = [call for call in found if not any(each in huge for each in call.operands for huge in HUGE.values())]
        for call in dict.fromkeys(call._replace(sizes=tuple(min(size, MEDIUM) for size in call.sizes)) for call in calls):
            if (steps := newest.cost(call)) is None:
                continue
            for format, old in earlier.items():
                if (before := old.cost(call)) is not None:
                    compared[format] += 1
                    if steps > before:
                        print(f"{' '.join(name.split())}\t{format}\t{call}: {before} steps became {steps}", flush=True)
    print(*(compared[format] for format in earlier))


def seconds(make):
    """The CPU time of a default budget of such calls, in a loop that costs one more step. Zero if a call fails."""
    steps, began = 0, 0.0
    for repeated in range(ROUNDS):
        if make():
            return 0
        if repeated:
            steps += METER.steps_charged + 1
        else:  # the first call may empty its receiver, or fill a cache
            began = time.process_time()
    return (time.process_time() - began) * Settings().steps_max / steps


def timed(lab, pattern, in_full):
    """Print the slowest call of each name, slowest first."""
    slowest = []
    for _, _, found in operations(lab, pattern, in_full):
        times = [(lab.run(call, seconds), str(call)) for call in dict.fromkeys(found)]
        slowest += [max(times)] if times else []
    for took, call in sorted(slowest, reverse=True):
        print(f"{took:6.1f} s  {call}")


def main(mode, pattern="", *, in_full):
    warnings.simplefilter("ignore")
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_MAX, MEMORY_MAX))
    lab = Lab()
    gc.freeze()
    {"count": count, "compare": compare, "time": timed}[mode](lab, pattern, in_full)


if __name__ == "__main__":
    main(*(word for word in sys.argv[1:] if word != "--full"), in_full="--full" in sys.argv)
