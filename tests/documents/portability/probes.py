"""A script that calls everything reachable from document code with edge values, and prints the observable outcomes.

    python probes.py names                             the attributes and keywords that this interpreter knows, as JSON
    python probes.py run FORMAT SEED STRIDE < NAMES    one line for each probe: the expression, a tab, and its outcome

A probe runs through the real instrumentation under the rules of a bundle format. Its outcome is the value or the error as the
author sees it, the arguments afterwards, and the steps. The package `cluster` comes from the working directory, so that an
earlier release can be probed too. A STRIDE above 1 shortens the run: it still probes every name and operator, but with the most
common arguments and only one in STRIDE of the others.
"""

import builtins
import functools
import importlib
import inspect
import itertools
import json
import os
import re
import resource
import sys
import warnings
from collections import defaultdict, deque
from collections.abc import Set
from random import Random

sys.path.insert(0, os.getcwd())

import edge_strings
import known_differences
from edge_values import ANNOTATIONS, DECLARATIONS, FORMS, VALUES

from cluster.documents.deploy import allowed_modules
from cluster.documents.meter import METER, SEMANTICS, Exhausted, Fault
from cluster.documents.sandbox import author_builtins
from cluster.documents.sandbox.author_types import PREFIX, TYPES_BY_GUARD
from cluster.documents.source import parsed

try:
    from cluster.documents.sandbox.rewrite.instrument import instrument
except ModuleNotFoundError:  # the code of a release before 0.5
    from cluster.documents.sandbox.instrument import instrument

STEPS = 20_000
MEMORY_MAX = 1 << 29
SAMPLES = int(os.environ.get("PROBE_SAMPLES", 60))
"""Random calls of each function, after the systematic ones."""
EVERY_VALUE = list(itertools.chain(*VALUES.values()))
COMMON_KINDS = list(VALUES)[:12]
COMMON_ARGUMENTS = [
    (),
    *((VALUES[kind][0],) for kind in COMMON_KINDS),
    *itertools.product([VALUES[kind][0] for kind in ("int", "str")], repeat=2),
]
"""What every function is called with, whatever the stride."""
KIND_OF = {value: kind for kind, values in VALUES.items() for value in values}

OBSERVER = """
def shown(value):
    if isinstance(value, collections.abc.Iterator):
        return f"{value!r} of {list(itertools.islice(value, 8))!r}"
    return repr(value)

def observed(function, arguments, keywords, held):
    try:
        outcome = shown(function(*arguments, **keywords))
    except Exception as error:
        outcome = f"raises {type(error).__name__} {error} {error.args!r}"
    return outcome + "".join([f", then {one!r}" for one in held])
"""
BINARY = ["+", "-", "*", "/", "//", "%", "**", "<<", ">>", "&", "|", "^"]
OPERATIONS = {
    1: [
        *["-a", "+a", "~a", "not a", "a and 1", "1 if a else 0", "[*a]", "{**a}", "{a: 1}", "a[1:]", "a[::-1]", "type(a)"],
        *["f'{a}'", "f'{a!a}'", "a.__name__", "type(a).__name__", "[1 for one in [1] if a]", "[x for x, y in [a]]", "a()"],
    ],
    2: [*(f"a {sign} b" for sign in [*BINARY, "==", "<", "in", "is"]), "a[b]"],
}
"""Syntax, by the number of operands."""
OF_ANNOTATION = [
    "repr(a)",
    "a.__name__",
    "type(a)",
    "typing.cast(a, 1)",
    "isinstance(None, a)",
    "isinstance(Plain(), a)",
    "{a: 1}[a]",
]
TYPE_OPERANDS_SINCE = 9
"""The first format in which type expressions and NotImplemented are portable operands."""
OF_TYPES = ["a | b", "b | a", "a[b]", "a == b", "a is b", "isinstance(b, a)", "operator.ior(b, a)", "operator.getitem(a, b)"]
NUMBERS = [*VALUES["int"], *VALUES["float"], *VALUES["decimal"], "True", "Level.LOW", "Bits(7)", "'ab'", "'é'"]
TEXT_TAKERS = [
    (edge_strings.iso_text, 40, ["datetime.fromisoformat(a)", "date.fromisoformat(a)", "time.fromisoformat(a)"]),
    (edge_strings.format_spec, 100, ["format(b, a)"]),
    (edge_strings.percent_template, 20, ["a % b"]),
    (
        edge_strings.number_text,
        10,
        ["int(a)", "int(a, 0)", "float(a)", "Decimal(a)", "UUID(a)", "float.fromhex(a)", "bytes.fromhex(a)"],
    ),
    (
        edge_strings.prose,
        5,
        ["textwrap.wrap(a, 5)", "textwrap.shorten(a, 12)", "textwrap.dedent(a)", "textwrap.indent(a, '>')"],
    ),
    (edge_strings.prose, 5, ["list(csv.reader(io.StringIO(a)))", "list(csv.reader([a], escapechar='\\\\', strict=True))"]),
    (edge_strings.prose, 5, ["csv.writer(io.StringIO()).writerow([a, ''])", "urllib.parse.quote(a)", "a.title().split()"]),
]
"""A generator of texts, how many times `SAMPLES` it is asked, and expressions in a text `a` and a number `b`."""
DECLARING = re.compile(
    r"abc\.abstractmethod|dataclasses\.dataclass|functools\.total_ordering|enum\.\w*(Enum|Flag)|typing\.(?!cast|assert_never).*"
)
"""What makes or changes types. known_differences.py uses these in declarations; they are not called with edge values."""
NAMED_TUPLE = ("_replace", "_asdict", "_fields", "_make")
LETTERS = [*range(0, 0x3400, 256), *range(0xA000, 0xAC00, 256), *range(0xF900, 0x10E00, 256), *range(0x1D000, 0x1D800, 256)]
"""Blocks of 256 code points: all that Unicode 3.2 has but ideographs and syllables, and some that are newer."""
IDEOGRAPHS = [*range(0x3400, 0xA000, 256), *range(0x20000, 0x2A700, 256), *range(0x2F800, 0x2FB00, 256)]
OF_LETTER = [
    *[f"a.{name}()" for name in ("upper", "casefold", "swapcase", "isalpha", "isalnum", "isdigit", "isdecimal", "isnumeric")],
    *[f"a.{name}()" for name in ("isupper", "islower", "istitle", "isspace", "isprintable", "isidentifier", "split")],
    *["(a + 'Σ').lower()", "('AΣ' + a + 'a').lower()", "(a + 'a').title()", "('a' + a).isidentifier()", "repr(a)"],
]


@functools.cache
def is_mutable(kind):
    """Whether a call may change a value of this type, so that the outcome must show it afterwards."""
    return issubclass(kind, list | dict | deque | Set)


class Author:
    """A module of document code to which expressions can be added."""

    def __init__(self, format):
        self._format = format
        table = author_builtins.table(lambda name, *_: allowed_modules.module(name, format), format)
        self._names = {"__builtins__": table, "__name__": f"{PREFIX}0.probes"}
        self.execute(DECLARATIONS + OBSERVER)
        self.function = functools.cache(self._function)

    def execute(self, source):
        options = {"has_generic_forms": True} if self._format >= TYPE_OPERANDS_SINCE else {}
        tree = instrument(parsed(source.encode()), semantics=self._format, **options)
        code = compile(tree, "probes", "exec", dont_inherit=True)
        METER.loads = True
        try:
            self.metered(exec, code, self._names)
        finally:
            METER.loads = False

    def metered(self, function, *arguments):
        METER.begin(STEPS, 64, self._format)
        try:
            return function(*arguments)
        finally:
            self.steps = METER.end()

    def _function(self, expression, parameters=""):
        self.execute(f"def probe({parameters}):\n    return {expression}")
        return self._names["probe"]

    def value(self, expression):
        return self.metered(self.function(expression))

    def native(self, expression):
        """The value of an expression, with the built-in type in place of its charging constructor."""
        value = self.value(expression)
        return TYPES_BY_GUARD.get(value, value) if inspect.isfunction(value) else value

    def observe(self, function, arguments, keywords, held=()):
        mutable = [one for one in (*held, *arguments) if is_mutable(type(one))]
        try:
            outcome = self.metered(self._names["observed"], function, arguments, keywords, mutable)
        except Exhausted as error:
            outcome = f"exhausts {error.limit}"
        except Fault as error:
            outcome = f"halts: {error}"
        except Exception as error:
            outcome = f"cannot be shown: {type(error).__name__}"
        return f"{ascii(outcome)[1:-1]} in {self.steps}"


def functions():
    """Every builtin and every member of an allowed module: how an author names it, and Python's own.

    `zoneinfo` needs the rules in a bundle, so tests/documents/local_time compares it across versions.
    """
    for name in sorted(author_builtins.BUILTIN_NAMES - {"__build_class__", "super"}):
        yield name, getattr(builtins, name)
    for module, held in allowed_modules.NAMES.items():
        for name in held if module not in ("moot", "cluster", "__future__", "zoneinfo") else ():
            yield name if module == "datetime" else f"{module}.{name}", getattr(importlib.import_module(module), name)


def keywords_of(native):
    """The names of a function's parameters, from its signature or else from its docstring."""
    try:
        return set(inspect.signature(native).parameters)
    except (TypeError, ValueError, AttributeError):
        first = str(native.__doc__).partition("\n\n")[0]
        return set(re.findall(r"[a-z_]\w*", " ".join(re.findall(r"\w\((.*?)\)", first, re.DOTALL))))


def names():
    """What this interpreter has: the public attributes of each value and class, and the parameters of each function."""
    author, attributes, keywords = Author(SEMANTICS), {}, defaultdict(set)
    for name, native in functions():
        keywords[name] |= keywords_of(native) if callable(native) else set()
    for expression in [*EVERY_VALUE, *ANNOTATIONS, *(name for name, _ in functions())]:
        value = author.native(expression)
        found = {*dir(value), *dir(type(value)), *(type.__dir__(value) if isinstance(value, type) else ())}
        attributes[expression] = [name for name in found if not name.startswith("_") or name in NAMED_TUPLE]
        for name in attributes[expression]:
            if callable(native := getattr(value, name, None)):
                keywords[name] |= keywords_of(native)
    return {"attributes": attributes, "keywords": {name: sorted(found - {"self"}) for name, found in keywords.items()}}


def biased(values, random):
    """One of some values, and half the time one of the first four: small ones meet more boundaries together."""
    return random.choice(values[:4] if random.random() < 0.5 else values)


def needs_receiver(kind, name):
    """Whether a method of a class is one of its instances."""
    is_static = isinstance(inspect.getattr_static(kind, name, None), staticmethod)
    return not is_static and not hasattr(getattr(kind, name, None), "__self__")


class Run:
    """One pass over the probes."""

    def __init__(self, format, seed, stride, known):
        self._author = Author(format)
        self._format, self._seed, self._stride = format, seed, stride
        self._samples = SAMPLES // stride
        self._natives = {one: self._author.native(one) for one in EVERY_VALUE}
        self._attributes, self._keywords = known["attributes"], known["keywords"]

    def thinned(self, cases, subject):
        """One in `stride` of the cases. Each subject gets a different selection, which is the same under every interpreter."""
        random = Random(f"{self._seed} cases of {subject}")
        return [case for case in cases if random.random() * self._stride < 1]

    def report(self, label, outcome):
        sys.stdout.write(f"{label}\t{outcome}\n")
        return not outcome.startswith("raises TypeError")

    def call(self, owner, name, arguments, keywords):
        """Probe `owner.name(...)`, or the function `name`. Returns whether it takes arguments of these types."""
        author = self._author
        held = [author.value(owner)] if owner else []
        function = author.metered(author.function(f"a.{name}", "a"), *held) if owner else author.value(name)
        given = [author.value(each) for each in arguments], {key: author.value(each) for key, each in keywords.items()}
        written = ", ".join([*arguments, *(f"{key}={each}" for key, each in keywords.items())])
        return self.report(
            f"({owner}).{name}({written})" if owner else f"{name}({written})", author.observe(function, *given, held)
        )

    def explore(self, owners, name):
        """Find the kinds of arguments that a function accepts, then call it with other values of these kinds."""
        owner, random = owners[0], Random(f"{self._seed} {owners[0]} {name}")
        typical = [VALUES[kind][0] for kind in COMMON_KINDS]
        tried = [(), *((one,) for one in (EVERY_VALUE if not owner else [values[0] for values in VALUES.values()]))]
        tried += [*itertools.product(typical[:9], repeat=2), *itertools.product(typical[:2], repeat=3)]
        tried += [(*pair, third) for pair in [("2", "2"), ("[3, 1, 2]", "2"), ("double", "[3, 1, 2]")] for third in typical]
        chosen = {*COMMON_ARGUMENTS, *self.thinned(tried, f"{owner} {name}")}
        accepted = [(arguments, {}) for arguments in tried if arguments in chosen and self.call(owner, name, arguments, {})]
        first = accepted[0][0] if accepted else ()
        for place in range(len(first) if self._format >= TYPE_OPERANDS_SINCE else 0):
            self.call(owner, name, (*first[:place], "NotImplemented", *first[place + 1 :]), {})
        for keyword, count in itertools.product(self._keywords.get(name, ()), range(len(first) + 1)):
            values = first[count : count + 1] or self.thinned(typical, f"{name} {keyword}")
            accepted += [
                (first[:count], {keyword: one}) for one in values if self.call(owner, name, first[:count], {keyword: one})
            ]
        for other in self.thinned(owners[1:], name) if accepted else ():
            self.call(other, name, *accepted[0])
        takers = [each for each in accepted if each != ((), {})]
        for arguments, keywords in random.choices(takers, k=self._samples) if takers else ():
            keywords = keywords | random.choice(takers)[1]
            varied = [biased(VALUES[KIND_OF[one]], random) for one in (*arguments, *keywords.values())]
            named = dict(zip(keywords, varied[len(arguments) :], strict=True))
            self.call(biased(owners, random), name, varied[: len(arguments)], named)

    def is_callable(self, owner, name):
        """Probe `owner.name`, also through `attrgetter`. Returns whether the result can be called."""
        author = self._author
        for expression in (f"a.{name}", f"operator.attrgetter('{name}')(a)", f"callable(a.{name})"):
            outcome = author.observe(author.function(expression, "a"), [author.value(owner)], {})
            self.report(f"{expression} with {owner}", outcome)
        return outcome.startswith("True")

    def functions(self):
        for name, native in functions():
            self.report(name, self._author.observe(self._author.function(name), [], {}))
            if callable(native) and not DECLARING.fullmatch(name):
                self.explore([""], name)

    def attributes(self):
        """Methods of values, and of classes. A method that needs a receiver is called through its class with one."""
        author, groups = self._author, defaultdict(list)
        for owner, found in self._attributes.items():
            if owner in ANNOTATIONS or DECLARING.fullmatch(owner):
                for name in found:
                    self.is_callable(owner, name)
            else:
                groups[isinstance(author.native(owner), type), tuple(found)].append(owner)
        for (of_class, found), group in groups.items():
            for name in found:
                if not (owners := [owner for owner in group if self.is_callable(owner, name)]):
                    continue
                if of_class and needs_receiver(kind := author.native(owners[0]), name):
                    for receiver in [one for one in EVERY_VALUE if kind in type(self._natives[one]).__mro__][::3]:
                        self.call(owners[0], name, [receiver], {})
                else:
                    self.explore(owners, name)

    def annotations(self):
        author = self._author
        for annotation, expression in itertools.product(ANNOTATIONS, OF_ANNOTATION):
            outcome = author.observe(author.function(expression, "a"), [author.value(annotation)], {})
            self.report(f"{expression} with {annotation}", outcome)

    def type_operands(self):
        author = self._author
        types = [*ANNOTATIONS, *FORMS]
        others = [*types, *(values[0] for values in VALUES.values()), "()", "...", "Plain", "NotImplemented"]
        cases = [(expression, one, "0") for expression in [*OPERATIONS[1], "a | 2", "copy.copy(a)"] for one in types]
        cases += self.thinned(itertools.product(OF_TYPES, types, others), "types")
        for expression, *given in cases:
            outcome = author.observe(author.function(expression, "a, b"), [author.value(one) for one in given], {})
            self.report(f"{expression} with the type {', '.join(given)}", outcome)

    def programs(self):
        newest = known_differences.NEWEST_PROGRAMS if self._format >= TYPE_OPERANDS_SINCE else {}
        for name, (declarations, body, _) in (known_differences.PROGRAMS | newest).items():
            self.report(f"program: {name}", ascii(known_differences.outcome(declarations, body, self._format)))

    def operators(self):
        author, random = self._author, Random(self._seed)
        typical = [values[0] for values in VALUES.values()]
        for count, expressions in OPERATIONS.items():
            for expression in expressions:
                operands = [(one,) for one in EVERY_VALUE] if count == 1 else list(itertools.product(typical, repeat=2))
                if count == 2:
                    operands += [pair for values in VALUES.values() for pair in itertools.product(values[:10], repeat=2)]
                    operands += [tuple(random.choices(EVERY_VALUE, k=2)) for _ in range(10 * SAMPLES)]
                    operands = self.thinned(operands, expression)
                function = author.function(expression, ", ".join("ab"[:count]))
                for given in operands:
                    outcome = author.observe(function, [author.value(one) for one in given], {})
                    self.report(f"{expression} with {', '.join(given)}", outcome)

    def texts(self):
        author, random = self._author, Random(self._seed)
        for generator, times, expressions in TEXT_TAKERS:
            for _ in range(times * self._samples):
                text, number = generator(random), random.choice(NUMBERS)
                for expression in expressions:
                    outcome = author.observe(author.function(expression, "a, b"), [text, author.value(number)], {})
                    self.report(
                        f"{expression} with {text!a}" + (f", {number}" if re.search(r"\bb\b", expression) else ""), outcome
                    )

    def letters(self):
        """The properties and cases of each letter, which change with the interpreter's version of Unicode."""
        author = self._author
        for expression in OF_LETTER:
            function = author.function(f"[{expression} for a in block]", "block")
            for first in self.thinned(LETTERS + (IDEOGRAPHS if "numeric" in expression else []), expression):
                block = [chr(code) for code in range(first, first + 256)]
                found = zip(block, author.metered(function, block), strict=True)
                notable = {letter: result for letter, result in found if result not in (False, letter, [letter])}
                self.report(f"{expression} with block {first:x}", f"{notable!a} in {author.steps}")


def main(arguments):
    warnings.simplefilter("ignore")
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_MAX, MEMORY_MAX))  # an uncharged call must not exhaust the machine
    if arguments == ["names"]:
        json.dump(names(), sys.stdout)
        return
    run = Run(*map(int, arguments[1:]), json.load(sys.stdin))
    run.programs()
    run.functions()
    run.attributes()
    run.annotations()
    if int(arguments[1]) >= TYPE_OPERANDS_SINCE:
        run.type_operands()
    run.operators()
    run.texts()
    run.letters()


if __name__ == "__main__":
    main(sys.argv[1:])
