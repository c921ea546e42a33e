"""Tests that every command that the source suggests is built from words, parses, and selects the caller's cluster."""

from __future__ import annotations

import ast
import re
import shlex
from functools import cache

import pytest

from cluster.cli.app import COMMANDS
from cluster.cli.selection import selecting, with_selection
from cluster.cli.target_options import Target
from cluster.foundation.suggestions import moot, split_at_commands
from tests.cli.parsing import command_of, missing_from
from tests.project.checkout import ROOT, name_of

pytestmark = pytest.mark.slow

TEXT = "UNQUOTED"
"""Stands for an interpolated value."""
FIELD = re.compile(r"\{[\w!]*\}|%(\(\w+\))?[sdr]")
REPLAYED = ("cluster/errors/wording.py", "cluster/shard/map/", "cluster/shard/system/")
"""Their strings are part of replicated answers, and cannot change. Their commands contain only validated names."""
EXEMPT = ("cluster/foundation/suggestions.py", "cluster/cli/errors_page.py", "cluster/v1/")
"""The builder itself, and reference texts."""
PRINTERS = ("say", "note", "warn", "_warn", "out.print", "err.print", "out.lines", "err.lines")
"""These do not add the options that select the cluster."""


def rendered(node):
    """The text of an expression, with a placeholder for each value that is known only at run time."""
    match node:
        case ast.Constant(str(text)):
            return FIELD.sub(TEXT, text)
        case ast.JoinedStr(values):
            return "".join(map(rendered, values))
        case ast.FormattedValue(value):
            return rendered(value)
        case ast.BinOp(left, ast.Add(), right):
            return rendered(left) + rendered(right)
        case ast.Call(
            ast.Attribute(attr="join"), [ast.List([ast.Constant("moot"), *_]) | ast.Tuple([ast.Constant("moot"), *_])]
        ):
            return f"moot status {TEXT}"
        case ast.Call(ast.Name("changing"), [ast.Constant(template)]):
            return FIELD.sub("VALUE", template)
        case ast.Call(ast.Name("moot"), [ast.Constant(command), *arguments], keywords):
            count = sum(3 if isinstance(each, ast.Starred) else 1 for each in arguments)
            options = {each.arg: "VALUE" for each in keywords if each.arg}
            flags = [
                flag for each in command_of(command.split())[0].params if getattr(each, "is_flag", False) for flag in each.opts
            ]
            options |= {name: True for name in options if "--" + name.replace("_", "-") in flags}
            return moot(command, *["VALUE"] * count, **options)
        case ast.Call(ast.Name("moot")):
            return f"moot status {TEXT}"
    return TEXT


def texts(node, is_printed=False):
    """Yield the line and text of each outermost string that mentions `moot`, and whether it is printed as it is."""
    if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):  # a docstring
        return
    if isinstance(node, ast.keyword) and node.arg in ("help", "details"):
        return
    if isinstance(node, ast.expr) and "moot " in (text := rendered(node)):
        yield node.lineno, text, is_printed
        return
    called = ast.unparse(node.func) if isinstance(node, ast.Call) else ""
    is_printed = called in PRINTERS or (is_printed and called != "with_selection" and not isinstance(node, ast.keyword))
    for child in ast.iter_child_nodes(node):
        yield from texts(child, is_printed)


def problems_of(source):
    """Yield the line and description of each faulty suggestion in a module."""
    for line, text, is_printed in texts(ast.parse(source)):
        for command in split_at_commands(text)[1::2]:
            words = shlex.split(command)[1:]
            if words[0] not in COMMANDS and not words[0].startswith("--"):
                continue  # the package, as in `from moot import Document`
            is_name = f"`{command}`" in text and all(word.startswith("--") for word in command_of(words)[1][:1])
            if TEXT in command:
                yield line, f"build it with `suggestions.moot`: {command}"
            elif missing := missing_from(words, is_name=is_name):
                yield line, f"{missing}: {command}"
            elif is_printed and not is_name and needs_cluster(command):
                yield line, f"print it with `suggest`: {command}"


@cache
def needs_cluster(command):
    with selecting(Target(folder=ROOT)):
        return with_selection(command) != command


def test_every_suggestion_in_the_source_is_sound():
    sources = {name_of(path): path.read_text() for path in sorted((ROOT / "cluster").rglob("*.py"))}
    found = [
        f"{name}:{line}: {problem}"
        for name, source in sources.items()
        if re.search(r'moot[ ("]', source) and not name.startswith((*REPLAYED, *EXEMPT))
        for line, problem in problems_of(source)
    ]
    assert not found, "\n".join(found)


@pytest.mark.parametrize(
    ("source", "problem"),
    [
        ('f"see: moot doc log {key}"', "build it"),
        ('x = "see: moot doc log " + key', "build it"),
        ('x = "see: moot doc log {}".format(key)', "build it"),
        ('x = "see: moot doc log %s" % key', "build it"),
        ('" ".join(["moot", "doc", "log", key])', "build it"),
        ("f\"{moot('doc log', key)} --from {index}\"", "build it"),
        ("moot(command, key)", "build it"),
        ('moot("doc erase", key)', "--reason"),
        ('moot("doc log", key, since=3)', "--since"),
        ('x = "then: moot doc thaw"', "document"),
        ('x = "moot status shows the cause"', "extra"),
        ('say("next: moot status")', "suggest"),
    ],
)
def test_a_faulty_suggestion_is_found(source, problem):
    ((_, found),) = problems_of(source)
    assert problem in found
