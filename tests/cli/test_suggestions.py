"""Tests that a suggested command can be pasted: it has the right arguments, and reaches the same cluster.

The commands are split by `shlex` and parsed by the CLI's own parser. No shell runs them.
"""

from __future__ import annotations

import asyncio
import json
import random
import re
import shlex
from pathlib import Path

import pytest

from cluster import errors
from cluster.cli.output import failure_of, note, out, print_failure, report, say, styled, table
from cluster.cli.selection import selecting, with_selection
from cluster.cli.target_options import Target
from cluster.foundation.humanize import visible
from cluster.foundation.suggestions import moot, split_at_commands
from cluster.tools.dashboard.actions import Actions
from cluster.tools.rpc.next_steps import NEXT_STEPS, with_names
from cluster.tools.status.halts import frozen_warnings
from cluster.tools.status.runaway_documents import message_loops
from tests.cli.parsing import command_of, missing_from, parsed, root
from tests.cli.terminal import called

IN_KEYS = [
    *"$`'\"\\;&|<>()*?!#~{}=,:. -aé\u2028\u202e",
    *("$(touch oops)", "-x", "--help", " -- ", "moot status", " moot doc log ", "SPACE/KEY", "NAME", "{document}"),
]
IN_TEXT = [*IN_KEYS, "\n", "\r", "\t", "\x1b[2J", "\n  next     touch oops"]
FORGED = "  next     touch oops"


def hostile(chance, pieces):
    return "".join(chance.choices(pieces, k=chance.randint(1, 5)))


def words_of(command):
    """Split a command as a shell does. `shlex` lacks the quotes for unprintable bytes, so they become ordinary ones first."""

    def plain(found):
        return shlex.quote(bytes.fromhex(found[1].replace("\\x", "")).decode()) if found[1] else found[0]

    outside_quotes = re.sub(r"""\$'(?:\\x\w\w)+'|'[^']*'|"'\"""", "", command)
    assert re.fullmatch(r"[\w@%+=./,: -]*", outside_quotes, re.ASCII), f"a shell would expand part of {command}"
    program, *words = shlex.split(re.sub(r"""\$'((?:\\x\w\w)+)'|'[^']*'|"'\"""", plain, command))
    assert program == "moot"
    return words


def suggested(text):
    return [words_of(command) for command in split_at_commands(text)[1::2]]


def test_any_text_arrives_as_the_argument_or_option_that_it_was_meant_for():
    for seed in range(300):
        chance = random.Random(seed)
        who, role, reason, context, folder = (hostile(chance, IN_TEXT) for _ in range(5))
        target = Target(context=context, folder=Path("in", folder))
        with selecting(target):
            text = with_selection(f"run `{moot('access grant', who, role, reason=reason)}`; then: moot status")
        assert visible(text).splitlines() == [text], seed
        grant, status = map(parsed, suggested(text))
        data = str(target.folder)
        assert grant == ({"context": context}, {"principal": who, "role": role, "reason": reason, "folder": data}), seed
        assert status == ({"context": context}, {"folder": data}), seed


def test_a_command_for_an_operator_lacks_the_context_of_the_denied_user(capsys):
    denied = errors.PermissionDenied("an operator can grant it: moot access grant eve@staff observer", role="observer")
    with selecting(Target(context="eve.toml")):
        report(failure_of(denied), as_json=True)
    assert json.loads(capsys.readouterr().out)["error"]["message"] == denied.message


def test_next_steps_findings_and_the_dashboard_name_the_document_whatever_its_key():
    steps = [step for step in NEXT_STEPS.values() if "SPACE/KEY" in step]
    for seed in range(100):
        chance = random.Random(seed)
        document = f"chat/{hostile(chance, IN_KEYS)}."
        looping = [{"looping": [{"space": "chat", "document": document, "hops": 1000}]}]
        texts = [
            with_names(chance.choice(steps), [document]),
            *[step for _, step in (*frozen_warnings([document]), *message_loops(looping))],
            Actions().line("send", {"document": document, "channel": "say"}),
        ]
        for text in texts:
            with selecting(Target(node_data="/var/lib/n 1"), [document]):
                *_, words = suggested(with_selection(text))
            leading, own = parsed(words)
            assert (leading, missing_from(words)) == ({"node_data": "/var/lib/n 1"}, ""), seed
            assert document in own.values(), seed


def leaves(command, name=()):
    if not hasattr(command, "commands"):
        return [name]
    return [leaf for each in command.commands for leaf in leaves(command.commands[each], (*name, each))]


@pytest.mark.slow
def test_exactly_the_commands_that_use_a_cluster_get_its_options():
    for name in leaves(root()):
        accepted = {option for each in command_of(name)[0].params for option in each.opts}
        wanted = {"--node-data", "--data"} & accepted
        with selecting(Target(node_data="n1", folder=Path("elsewhere"))):
            (words,) = suggested(with_selection(moot(" ".join(name))))
        assert {word for word in words if word.startswith("--")} == wanted, name


async def failure(folder, *words, **variables):
    done = await asyncio.to_thread(called, *words, "--json", cwd=folder, **variables)
    return done.json["error"]


async def test_errors_select_the_cluster_as_the_command_did(node, tmp_path):
    address = ("--address", node.address)
    document = "chat/a moot status $(b)"
    node.answers["Where"] = [errors.UnknownDocument(f"{document} is missing; see `moot space list`")]
    for words in ((*address, "where", document), ("where", document, *address)):
        error = await failure(tmp_path, *words)
        assert error["message"] == f"{document} is missing; see `moot --address {node.address} space list`"
        assert suggested(error["next"]) == [[*address, "doc", "create", document]]
    inherited = await failure(tmp_path, "where", document, MOOT_ADDRESS=node.address)
    assert suggested(inherited["next"]) == [["doc", "create", document]]


async def test_the_check_of_an_unknown_outcome_names_the_document(node, tmp_path):
    node.answers["EraseDocument"] = [errors.OutcomeUnknown()]
    error = await failure(tmp_path, "doc", "erase", "chat/a; b", "--reason", "asked", "--address", node.address)
    assert suggested(error["next"]) == [["--address", node.address, "doc", "log", "chat/a; b"]]


def test_a_token_command_is_not_repeated():
    with selecting(Target(address=("db:7400",), ca="ca.pem", token_command="echo sesame")):
        assert with_selection("moot nodes") == "moot --ca ca.pem --token-command COMMAND --address db:7400 nodes"


def test_the_message_of_a_refusal_is_not_taken_for_a_suggestion(capsys):
    with selecting(Target(context="prod")):
        report(failure_of(errors.HandlerRefused("run: moot status")), as_json=True)
    assert json.loads(capsys.readouterr().out)["error"]["message"] == "run: moot status"


@pytest.mark.parametrize("line_break", ["\n", "\n\n", "\r", "\r\n", "\x0b", "\x85", "\u2028"])
def test_a_line_break_cannot_forge_a_line(line_break, capsys):
    text = f"ann{line_break}{FORGED}"
    report(failure_of(errors.HandlerRefused(text)), as_json=False)
    report(failure_of(errors.HandlerRefused(line_break + FORGED)), as_json=False)
    say(text, hint=text)
    say(styled(text, "bold"))
    note(text)
    print_failure("e1", 0, text, text)
    grid = table("name", "reason")
    grid.add(text, text)
    out.print(grid)
    lines = "".join(capsys.readouterr()).splitlines()
    assert "".join(lines).count("touch oops") == 10
    assert not [line for line in lines if line.startswith(FORGED)]
