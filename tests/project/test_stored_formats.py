"""Tests that the code asks for the rules of stored formats by name, and that the format reference lists them."""

import ast
import re
from pathlib import Path

import pytest

from cluster.documents.deploy.bundle import FORMAT
from cluster.documents.stored_formats import rules
from docs.generators import format_rules

PACKAGE = Path(__file__).parents[2] / "cluster"
RULES = {name: value for name, value in vars(rules).items() if name.isupper()}
VERSION = re.compile(r"(semantics|\bformat|bundle_format|\.since|key_since|format_of\(.*\))( or 0)?$")
VERSION_CONSTANT = re.compile(r"\w*(_SINCE|SINCE_FORMAT)|(key_)?since")
TAKES_RULE = {"charge_since", "check_newer", "Reserved"}
WORTH_PARSING = re.compile(r"(?i)(semantics|format|since|newer|reserved).*[<>=({[,]\s*[1-9]\b|\b[1-9] [<>=!]")


@pytest.fixture(scope="module")
def sources():
    return {str(path.relative_to(PACKAGE)): path.read_text() for path in PACKAGE.rglob("*.py")}


def is_number(node):
    if isinstance(node, ast.Tuple | ast.List | ast.Set):
        return any(map(is_number, node.elts))
    return isinstance(node, ast.Constant) and type(node.value) is int and node.value > 0


def has_bare_format(node):
    match node:
        case ast.Compare(left, _, others):
            operands = [left, *others]
            return any(map(is_number, operands)) and any(VERSION.search(ast.unparse(each)) for each in operands)
        case ast.Call(ast.Name(name), [first, *_]):
            return name in TAKES_RULE and is_number(first)
        case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), _, value):
            return is_number(value) and bool(VERSION_CONSTANT.fullmatch(name))
    return False


def find_bare_formats(source):
    return (
        [node.lineno for node in ast.walk(ast.parse(source)) if has_bare_format(node)] if WORTH_PARSING.search(source) else []
    )


def test_the_format_reference_is_up_to_date():
    assert format_rules.page() == format_rules.PAGE.read_text(), "run `make pages`"


def test_every_rule_has_one_row_with_a_description_and_a_format():
    assert [(rule.name, rule.first_format) for rule in format_rules.read_rules()] == list(RULES.items())
    assert set(RULES.values()) == set(range(1, FORMAT + 1))
    assert list(RULES.values()) == sorted(RULES.values())


def test_every_rule_is_used(sources):
    imports = re.findall(r"stored_formats\.rules import (\([^)]*|.*)", "\n".join(sources.values()))
    assert set(re.findall(r"\w+", " ".join(imports))) == set(RULES)


@pytest.mark.slow
def test_no_code_uses_a_bare_number_for_a_format(sources):
    found = [f"{path}:{line}" for path, source in sources.items() for line in find_bare_formats(source)]
    assert not found, "name a rule of cluster/documents/stored_formats/rules.py"


@pytest.mark.parametrize(
    "template",
    [
        "METER.semantics >= {}",
        "{} < self._semantics",
        "bundle.format in ({},)",
        "format_of(bundle) == {}",
        "(semantics or 0) >= {}",
        "charge_since({}, 1)",
        "SCOPE_SINCE: Final = {}",
    ],
)
def test_the_search_finds_a_number_but_not_a_rule(template):
    assert find_bare_formats(template.format(3)) == [1]
    assert find_bare_formats(template.format("FLOWS")) == []
