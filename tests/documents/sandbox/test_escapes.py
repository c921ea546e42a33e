"""Tests for sandbox escapes that show only at run time: each fails the handler or reveals only permitted information."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from cluster.documents.runtime import Code, Outcome

Handler = Callable[..., Outcome]

REFUSED_WHEN_RUN = {
    "format computed template": "t = '{0.' + '__class__}'\nreturn t.format(self)",
    "format unbound": "return str.format('{0.sender}', ctx)",
    "format through a variable": "f = '{0.sender}'.format\nreturn f(ctx)",
    "format in a specification": "return '{0:{1.sender}}'.format(1, ctx)",
    "percent star": "return '%*d' % (5, 1)",
    "clock through a variable": "from datetime import datetime\nclock = datetime.now\nreturn str(clock())",
    "clock through an alias": "from datetime import datetime as D\nclock = D.now\nreturn str(clock())",
    "zone through a variable": "local = ctx.now.astimezone\nreturn str(local())",
    "zone in a format": "seconds = '%s'\nreturn ctx.now.strftime(seconds)",
    "locale number": "return f'{1:n}'",
    "class attribute through a variable": "kind = Plain\nkind.kept = 1\nreturn ''",
    "class attribute through self": "Plain.keep(Plain)\nreturn ''",
    "document class as self": "Stage.keep(Stage)\nreturn ''",
    "method attribute": "self.go.kept = 1\nreturn ''",
    "object of the module": "RULE.kept = 1\nreturn ''",
    "object of the module through its method": "RULE.keep()\nreturn ''",
    "object of the module through wraps": "from functools import wraps\nwraps(helper)(RULE)\nreturn ''",
    "cached property of a class": "Plain.size.kept = 1\nreturn ''",
    "partial function of the module": "PART.kept = 1\nreturn ''",
    "enumeration member": "Color.RED.kept = 1\nreturn ''",
    "module attribute": "import math\nmath.pi = 3\nreturn ''",
    "undeclared attribute": "self.kept = 1\nreturn ''",
    "number that is too long": "n = 2 ** 2048\nreturn ''",
    "number that grows": "n = 1\nwhile True:\n    n = n * 3",
    "number by shift": "return str(1 << 10**9)",
    "number by power": "return str(10 ** 10**9)",
    "number of text": "return str(int('9' * 700))",
    "number of a decimal": "from decimal import Decimal\nreturn str(int(Decimal('1e999999')))",
    "decimal of a long text": "from decimal import Decimal\nreturn str(Decimal('9' * 100000))",
    "decimal of a long text through the module": "import decimal\nreturn str(decimal.Decimal('9' * 100000))",
    "decimal of a long text through a variable": "from decimal import Decimal\nd = Decimal\nreturn str(d('9' * 100000))",
    "floor of a decimal": "from decimal import Decimal\nfrom math import floor\nreturn str(floor(Decimal('1e999999')))",
    "round of a decimal": "from decimal import Decimal\nreturn str(round(Decimal('1e999999')))",
    "factorial": "from math import factorial\nreturn str(factorial(10**9))",
    "least common multiple": "from math import lcm\nreturn str(lcm(*range(1, 6000)) > 1)",
    "comb": "from math import comb\nreturn str(comb(10**9, 10**8))",
    "number by bytes": "return str(int.from_bytes(bytes(1000), 'big'))",
    "foreign digits": "return str(int('\\u0663'))",
    "digits that only newer versions of Python know": "from decimal import Decimal\nreturn str(Decimal(chr(0x11f51)))",
    "raise of something else": "raise 5",
}
TOP = """
from enum import Enum
from functools import cached_property, partial
class Plain:
    count = 0
    @cached_property
    def size(self):
        return 1
    def keep(self):
        self.kept = 1
class Rule:
    def keep(rule):
        rule.kept = 1
class Color(Enum):
    RED = 1
RULE = Rule()
PART = partial(Rule)
def helper():
    return 1
"""


@pytest.mark.parametrize("name", REFUSED_WHEN_RUN)
def test_an_escape_attempt_fails_and_changes_nothing(handler: Handler, name: str) -> None:
    outcome = handler(REFUSED_WHEN_RUN[name], top=TOP, result="str")
    assert outcome.code is Code.FAILED, outcome


def test_wraps_names_no_function_that_outlives_the_command(handler: Handler) -> None:
    body = (
        "from functools import wraps\nnamed = wraps(Plain.keep)(helper)\nreturn f'{named.__name__} {helper.__name__} {named()}'"
    )
    assert json.loads(handler(body, top=TOP, result="str").answer) == "keep helper 1"


def test_errors_name_modules_as_the_author_does(handler: Handler) -> None:
    assert handler("[].index(Plain)", top=TOP).error.endswith("ValueError: <class 'document.Plain'> is not in list")


SHOWN = {
    "str(helper)": "<function>",
    "str(self.go)": "<method>",
    "repr(self)": "<Stage>",
    "str([Plain()])": "[<Plain>]",
    "f'{Plain()}'": "<Plain>",
    "'%s' % Plain()": "<Plain>",
    "'{}'.format(Plain())": "<Plain>",
    "str(x for x in [])": "<iterator>",
    "str(map(str, []))": "<iterator>",
    "str(Plain)": "<class 'document.Plain'>",
    "str({1: Plain()})": "{1: <Plain>}",
    "str({'b', 'a', 'c'})": "{'b', 'a', 'c'}",
    "str(set())": "set()",
    "str(Color.RED)": "Color.RED",
    "f'{Color.RED}'": "Color.RED",
    "repr(Color.RED)": "<Color.RED: 1>",
    "str(1.0) + str(10**20) + str(True) + str(None)": "1.01" + "0" * 20 + "TrueNone",
    "'{:>5}|{!r}|{a}'.format('x', 'y', a=3)": "    x|'y'|3",
    "'%5.2f|%-4d|%s|%r|%%' % (1.5, 7, 'x', 'y')": " 1.50|7   |x|'y'|%",
    "'%(a)s' % {'a': 1}": "1",
    "f'{1.5:.3f}{7:05d}{\"x\":>3}'": "1.50000007  x",
    "str(sum([0.1] * 10))": "0.9999999999999999",
    "str(2.0 ** 3) + str(2 ** -1) + str(4.0 ** 0.5)": "8.00.52.0",
    "'Straße ÄÖ'.upper() + 'İ'.lower()": "STRASSE ÄÖi̇",
    "','.join(x for x in 'abc')": "a,b,c",
    "str(sorted({3, 1, 2}, key=lambda n: -n))": "[3, 2, 1]",
    "str(list({1: 2}.items() | {3: 4}.items()))": "[(1, 2), (3, 4)]",
    "str({1: 2}.keys() & {1: 3}.keys())": "{1}",
    "str(list(zip([1], [2])) + list(enumerate('a')))": "[(1, 2), (0, 'a')]",
    "str(isinstance(1, int)) + str(isinstance('', (str, bytes)))": "TrueTrue",
    "str([1, 2, 3, 4][1:3]) + 'abcd'[::-1]": "[2, 3]dcba",
    "str(list(map(int, ['1', '2'])))": "[1, 2]",
    "str(dict(a=1) | {'b': 2})": "{'a': 1, 'b': 2}",
    "str(round(2.675, 2)) + str(round(2.5))": "2.672",
    "str(b'ab' + b'c')": "b'abc'",
    "str(dict.get({1: 2}, 1)) + str.upper('x') + str(list(map(str.lower, ['A'])))": "2X['a']",
    "str({1: 2}.get(*[1, 5])) + str({}.get(1)) + str({}.pop(1, 2))": "2None2",
    "str(ctx.sender) + str(ctx.now) + str(ctx.index)": "alice@acme2023-11-14 22:13:20+00:002",
    "int('12', 16).to_bytes(2, 'big').hex()": "0012",
    "str(min([3, 1], key=lambda n: -n)) + str(max(1, 2)) + str(max([], default=0))": "320",
    "str(any(n > 1 for n in [1, 2])) + str(all([]))": "TrueTrue",
    "str(list(filter(None, [0, 1])) + list(reversed([1, 2])))": "[1, 2, 1]",
    "str(next((n for n in [1, 2] if n > 1), 0))": "2",
    "str('a' in {'a', 'b'}) + str(2 not in [1]) + str('b' in 'abc')": "TrueTrueTrue",
    "str([number.is_integer() for number in (3, True, 1.5, 2.0)]) + str(int.is_integer(3))": "[True, True, False, True]True",
    "str(1 in Color) + str(Color.RED in Color) + str('RED' in Color) + str([] in Color)": "TrueTrueFalseFalse",
    "repr(chr(0x1fa77) + chr(0x2066)) + str([chr(0x1fa77)])": "'\U0001fa77\u2066'['\U0001fa77']",
    "repr(chr(92) + 'u2066' + chr(0x2066))": "'\\\\u2066\u2066'",
}


@pytest.mark.parametrize("expression", SHOWN)
def test_values_have_the_same_repr_in_every_process(handler: Handler, expression: str) -> None:
    """Default texts hold addresses, sets are in hash order, sums of floats differ between Pythons."""
    outcome = handler(f"return {expression}", top=TOP, result="str")
    assert outcome.code is Code.OK, outcome
    assert json.loads(outcome.answer) == SHOWN[expression]


def test_messages_of_the_interpreter_are_not_shown_and_the_authors_are(handler: Handler) -> None:
    """The interpreter words its errors differently from version to version."""
    body = """
        shown = []
        try:
            len(5)
        except TypeError as error:
            shown.append(str(error))
            shown.append(str(error.args))
            shown.append(repr(error))
        try:
            raise ValueError("mine", 2)
        except ValueError as error:
            shown.append(str(error.args))
            shown.append(f"{error!r}")
        return "|".join(shown)
    """
    outcome = handler(body, result="str")
    assert json.loads(outcome.answer) == "TypeError|()|TypeError()|('mine', 2)|ValueError('mine', 2)"


MISSED = {
    "Color('rot')": "'rot' is not a valid Color",
    "Color(('a', 1))": "('a', 1) is not a valid Color",
    "Color(Plain().keep)": "ValueError",
    "Color(Plain())": "ValueError",
    "Color([helper])": "ValueError",
    "Color(chr(0x2066))": "'\u2066' is not a valid Color",
    "date.fromisoformat(chr(0x2066))": "Invalid isoformat string: '\u2066'",
    "datetime.strptime(chr(0x2066), '%Y')": "time data '\u2066' does not match format '%Y'",
    "Principal.parse(chr(0x2066))": "principal '\u2066' is not of the form agent@authority",
}


@pytest.mark.parametrize("call", MISSED)
def test_messages_about_a_value_have_no_address_and_are_the_same_on_every_python(handler: Handler, call: str) -> None:
    top = f"from datetime import date, datetime\nfrom cluster import InvalidName, Principal\n{TOP}"
    body = f"try:\n    {call}\nexcept (ValueError, InvalidName) as error:\n    return str(error)"
    assert json.loads(handler(body, top=top, result="str | None").answer) == MISSED[call]


def test_a_named_tuple_without_a_field_raises_the_error_of_the_newest_python(handler: Handler) -> None:
    top = "from collections import namedtuple\nPoint = namedtuple('Point', 'x y')"
    body = "try:\n    Point(1, 2)._replace(z=3)\nexcept TypeError:\n    return str(Point(1, 2)._replace(y=3))"
    assert json.loads(handler(body, top=top, result="str | None").answer) == "Point(x=1, y=3)"


def test_an_error_costs_the_same_however_python_words_it(handler: Handler) -> None:
    body = "try:\n    len({0}())\nexcept TypeError as error:\n    return str(error)"
    names = "Card", "CardOfAnotherLength"
    shown = [handler(body.format(name), top=f"class {name}:\n    pass", result="str | None") for name in names]
    assert [json.loads(outcome.answer) for outcome in shown] == ["TypeError", "TypeError"]
    assert shown[0].steps == shown[1].steps


def test_raising_again_does_not_reveal_the_interpreters_message(handler: Handler) -> None:
    body = """
        try:
            try:
                len(5)
            except TypeError as error:
                raise error
        except TypeError as again:
            return str(again)
    """
    assert json.loads(handler(body, result="str").answer) == "TypeError"


def test_a_handler_can_not_reach_an_earlier_command(stage: Callable[..., Any]) -> None:
    document = stage(
        """
        from cluster import Command, Document, anyone, field, on
        class Stage(Document):
            gate = anyone
            names: list[str] = field.public([])
            @on.message
            def go(self, ctx: Command, name: str) -> list[str]:
                self.names.append(name)
                return list(self.names)
        """
    )
    assert document.answer("go", name="a") == ["a"]
    assert document.answer("go", name="b") == ["a", "b"]
    assert document.view() == {"names": ["a", "b"]}
