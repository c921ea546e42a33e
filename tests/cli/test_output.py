"""Tests for how commands report failures: the exit code for each kind of error, the resulting state, and the next step."""

from __future__ import annotations

import ast
import itertools
import json
import re
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from rich.json import JSON
from typer.testing import CliRunner

from cluster import errors
from cluster.cli import output
from cluster.cli.app import app
from cluster.cli.output import err, failure_of, one_line, out, report, say, shortened_apart, table
from cluster.cli.tables import LONG_ROWS
from cluster.errors import Applied, ClusterError
from cluster.foundation.command_errors import Exit
from cluster.foundation.humanize import counted
from cluster.tools.rpc.next_steps import NEXT_STEPS, with_names
from tests.cli.scripted import ScriptedNode, typed
from tests.cli.terminal import ROOT, called, environment, own_ports

runner = CliRunner(env={"MOOT_ADDRESS": "", "COLUMNS": "200"})
NOBODY = "127.0.0.1:1"

COMMAND_SOURCES = [
    path
    for pattern in (
        "cli/**/*.py",
        "tools/local/*.py",
        "tools/projects/*.py",
        "tools/rpc/leader.py",
        "tools/status/readiness.py",
        "foundation/command_errors.py",
    )
    for path in (ROOT / "cluster").glob(pattern)
]
"""The modules that write the messages of commands."""


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (errors.UnknownDocument(), Exit.REFUSED),
        (errors.HandlerRefused(), Exit.REFUSED),
        (errors.Overloaded(retry_after_ms=50), Exit.REFUSED),
        (errors.Unavailable(), Exit.UNREACHABLE),
        (errors.Unavailable(applied=Applied.UNKNOWN), Exit.UNKNOWN),
        (errors.OutcomeUnknown(), Exit.UNKNOWN),
        (errors.ConfigurationInvalid(), Exit.USAGE),
        (errors.StorageDamaged(), Exit.OPERATOR),
        (errors.LogLost(), Exit.OPERATOR),
    ],
    ids=lambda value: type(value).__name__ if isinstance(value, ClusterError) else str(int(value)),
)
def test_each_kind_of_error_has_its_exit_code(error: ClusterError, code: Exit) -> None:
    assert failure_of(error).code is code


def test_an_error_reports_whether_state_was_changed() -> None:
    assert failure_of(errors.OutcomeUnknown()).state == "it may or may not have been applied"
    assert failure_of(errors.KeyReused()).state == "nothing changed"
    assert "50 ms" in failure_of(errors.Overloaded(retry_after_ms=50)).next_step


def test_progress_is_printed_as_lines_without_a_terminal(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(output, "LINES_S", 0.0)
    monkeypatch.setattr(output, "time", SimpleNamespace(monotonic=itertools.count().__next__))
    with output.progress("seeds", 20) as advance:
        advance()
        advance(1_000)
    with output.progress("rows", None) as advance:
        advance(5)
        advance(10, 30)
    monkeypatch.setattr(output, "wants_json", lambda: True)
    with output.progress("seeds", 20) as advance:
        advance()
    assert capsys.readouterr().err.splitlines() == [
        "seeds 1 of 20, about 19.0 s left",
        "seeds 1,000 of 20",
        "rows 5",
        "rows 10 of 30, about 4.0 s left",
    ]


@pytest.mark.parametrize(
    "arguments",
    [
        ("status",),
        ("nodes",),
        ("shards", "list"),
        ("where", "chat/lobby"),
        ("space", "list"),
        ("doc", "read", "chat/lobby"),
        ("doc", "inspect", "chat/lobby"),
        ("space", "errors", "chat"),
    ],
    ids=" ".join,
)
def test_an_unreachable_cluster_gives_exit_code_3_and_a_next_step(arguments: tuple[str, ...]) -> None:
    failed = runner.invoke(app, [*arguments, "--address", NOBODY])
    assert failed.exit_code == Exit.UNREACHABLE
    assert "moot" in failed.stderr
    told = runner.invoke(app, [*arguments, "--address", NOBODY, "--json"])
    assert told.exit_code == Exit.UNREACHABLE
    answer = json.loads(told.stdout)
    assert arguments == ("status",) or answer["error"]["exit_code"] == Exit.UNREACHABLE
    assert answer.get("reachable", False) is False


@pytest.mark.parametrize(
    ("arguments", "word"),
    [
        (("doc", "read", "nokey"), "space/key"),
        (("doc", "send", "chat/lobby", "say", "{broken"), "JSON"),
        (("doc", "send", "chat/lobby", "say", "[1]"), "object"),
        (("doc", "send", "chat/lobby", "say", "@/nowhere/at/all"), "cannot read"),
        (("doc", "read", "chat/lobby", "--as", "nobody"), "agent@authority"),
        (("doc", "read", "chat/lobby", "--at-least", "7"), "position"),
        (("status", "--address", "nowhere"), "host:port"),
        (("space", "deploy", "chat", "/nowhere/at/all.py"), "/nowhere/at/all.py does not exist"),
        (("space", "deploy", "No Name", "x.py"), "[a-z]"),
        (("bench", "send", "--levels", "1,two"), "two"),
        (("bench", "send", "--against", "redis"), "etcd"),
        (("doc", "replay", "/nowhere/at/all.json"), "cannot read"),
        (("demo", "--trace", "/nowhere/at/all.json"), "cannot read"),
        (("config", "show", "--shard-count", "many"), "shard_count"),
        (("node", "start", "--node-id", "n1"), "data_dir"),
    ],
    ids=lambda value: " ".join(value) if isinstance(value, tuple) else "",
)
def test_a_wrong_command_line_is_reported_before_the_cluster_is_asked(arguments: tuple[str, ...], word: str) -> None:
    address = () if "--address" in arguments or arguments[0] in ("bench", "demo", "config", "node") else ("--address", NOBODY)
    failed = runner.invoke(app, [*arguments, *address])
    assert failed.exit_code in (Exit.USAGE, Exit.REFUSED)
    assert word in failed.stderr
    assert "Traceback" not in failed.stderr


@pytest.mark.parametrize("name", ["down", "kill 1", "pause 1", "restart 1"])
def test_commands_for_a_local_cluster_report_that_there_is_none(tmp_path: Path, name: str) -> None:
    failed = called(*name.split(), "--data", str(tmp_path / "none"), cwd=tmp_path)
    assert failed.code == Exit.USAGE
    assert "moot up" in failed.err
    assert not (tmp_path / "none").exists(), "asking leaves nothing behind"


def test_errors_are_one_json_value(tmp_path: Path) -> None:
    failed = called("doc", "read", "chat/lobby", "--address", NOBODY, "--json", cwd=tmp_path)
    assert failed.code == Exit.UNREACHABLE
    assert set(failed.json["error"]) == {"reason", "message", "state", "next", "exit_code", "details"}
    assert failed.json["error"]["reason"] == "UNAVAILABLE"
    assert failed.err == ""


@pytest.mark.slow
def test_a_node_that_fails_by_a_bug_prints_the_error_and_the_next_step() -> None:
    """In a new process, because it ends the process at once, as `kill -9` does."""
    code = """
import asyncio
from cluster.cli.node.process import _end

async def ends():
    ended = asyncio.get_running_loop().create_future()
    ended.set_exception(ZeroDivisionError("division by zero"))
    _end("n1", ended)

asyncio.run(ends())
"""
    ended = subprocess.run(
        [sys.executable, "-c", code], env=environment(), capture_output=True, text=True, timeout=60, check=False
    )
    assert ended.returncode == Exit.OPERATOR
    for told in ("n1 cannot continue: division by zero", "ZeroDivisionError", "everything acknowledged is on the other nodes"):
        assert told in ended.stderr


def test_nouns_agree_with_their_number() -> None:
    assert [counted(count, "shard") for count in (0, 1, 2000)] == ["0 shards", "1 shard", "2,000 shards"]
    assert [counted(count, "entry", "entries") for count in (1, 2)] == ["1 entry", "2 entries"]


@pytest.mark.slow
def test_no_command_writes_a_plural_after_a_number_that_may_be_one() -> None:
    """`counted` chooses the noun. Limits, written in capitals, are never 1."""
    nouns = r" (bytes|changes|commands|documents|entries|events|messages|nodes|places|positions|replicas|seeds|shards|times)\b"
    found = [
        f"{path.name}:{value.lineno}: {ast.unparse(value)} {ast.unparse(after)}"
        for path in COMMAND_SOURCES
        for text in ast.walk(ast.parse(path.read_text()))
        if isinstance(text, ast.JoinedStr)
        for value, after in zip(text.values, text.values[1:], strict=False)
        if isinstance(value, ast.FormattedValue) and isinstance(after, ast.Constant) and re.match(nouns, ast.unparse(after)[1:])
        if not ast.unparse(value.value).isupper() and (value.format_spec is None or ":," in ast.unparse(value))
    ]
    assert found == []


@pytest.mark.parametrize(("columns", "whole"), [("", True), ("60", False)])
def test_a_redirected_table_is_not_truncated(
    columns: str, whole: bool, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.delenv("COLUMNS", raising=False)
    if columns:
        monkeypatch.setenv("COLUMNS", columns)
    shown = table("name", "why")
    shown.add("n" * 50, " ".join(["because"] * 30))
    out.print(shown)
    lines = capsys.readouterr().out.splitlines()
    assert (len(lines) == 2 and lines[1].endswith("because because")) is whole
    assert max(map(len, lines)) <= (400 if whole else 60)


def test_a_node_without_a_usable_data_directory_reports_it(tmp_path: Path) -> None:
    file = tmp_path / "data"
    file.write_text("")
    failed = called("node", "start", "--node-id", "n1", "--data-dir", str(file), "--init", *own_ports(), cwd=tmp_path)
    assert (failed.code, file.read_text()) == (Exit.OPERATOR, "")
    assert f"File exists: {file}" in failed.err
    assert "data_dir" in failed.err


async def test_a_next_step_names_the_document_of_the_command(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["Where"] = [errors.UnknownDocument(), errors.UnknownChannel()]
    failed = [await typed(node, tmp_path, *command, "--json") for command in (("where", "board/a"), ("doc", "log", "board/a"))]
    steps = [each.json["error"]["next"] for each in failed]
    assert steps == ["create it: moot doc create board/a", "`moot space show board` lists the channels"]


async def test_an_unanswered_change_explains_how_to_check_its_outcome(node: ScriptedNode, tmp_path: Path) -> None:
    (tmp_path / "orders.py").write_text("from cluster import Document, anyone\nclass Orders(Document):\n    gate = anyone\n")
    node.answers["GetSpace"] = [errors.UnknownSpace("no such space")]
    node.answers["DeploySpace"] = [{"space": {"name": "orders"}}, errors.OutcomeUnknown()]
    node.answers["GrantRole"] = [errors.Unavailable(applied=Applied.UNKNOWN)]
    deployed = await typed(node, tmp_path, "space", "deploy", "orders", "orders.py", "--json")
    granted = await typed(node, tmp_path, "access", "grant", "ann@acme", "operator", "--json")
    assert (deployed.code, granted.code) == (Exit.UNKNOWN, Exit.UNKNOWN)
    assert deployed.json["error"]["next"] == "check before you retry: moot space show orders"
    assert granted.json["error"]["next"] == "check before you retry: moot access list"


@pytest.mark.slow
def test_suggested_verification_commands_use_only_the_changes_parameters() -> None:
    checked = 0
    for path in (ROOT / "cluster" / "cli").rglob("*.py"):
        for function in ast.parse(path.read_text()).body:
            for decorator in function.decorator_list if isinstance(function, ast.FunctionDef) else ():
                if isinstance(decorator, ast.Call) and ast.unparse(decorator.func) == "changing":
                    parameters = {each.arg for each in function.args.args}
                    assert set(re.findall(r"{(\w+)}", ast.unparse(decorator))) <= parameters, function.name
                    checked += 1
    assert checked > 10


def test_a_next_step_names_no_document_where_another_name_is_meant() -> None:
    """A context has a name too, and of the two documents of a fork either may be meant."""
    assert "--context NAME" in with_names(NEXT_STEPS["UNAUTHENTICATED"], ["board/a"])
    taken = NEXT_STEPS["DOCUMENT_EXISTS"]
    assert with_names(taken, ["board/a", "board/b"]) == taken


def test_a_refusal_is_shown_with_its_class(capsys: pytest.CaptureFixture[str]) -> None:
    report(failure_of(errors.HandlerRefused("77", name="NoSuchOrder")), as_json=False)
    assert "error: NoSuchOrder: 77" in capsys.readouterr().err
    report(failure_of(errors.HandlerRefused("Full", name="Full")), as_json=False)
    assert "error: Full\n" in capsys.readouterr().err


def test_words_between_colons_do_not_become_emoji(capsys: pytest.CaptureFixture[str]) -> None:
    """They come from documents and other people's files."""
    report(failure_of(errors.HandlerRefused("no :tea: left")), as_json=False)
    assert "no :tea: left" in capsys.readouterr().err


async def test_keys_in_brackets_are_shown_as_they_are(node: ScriptedNode, tmp_path: Path) -> None:
    for done in ("create", "read", "delete"):
        said = await typed(node, tmp_path, "doc", done, "app/[id]/notes[/old]")
        assert (said.code, "app/[id]/notes[/old]" in said.out) == (Exit.DONE, True), done


def test_no_output_interprets_markup(capsys: pytest.CaptureFixture[str]) -> None:
    """So no command can forget to escape what documents and users say. What looks like markup would be printed."""
    text = "list[str] [bold]notes[/old]"
    say(text, "dim", hint=text)
    out.print(text)
    err.print(text)
    assert tuple(capsys.readouterr()) == (f"{text}   {text}\n{text}\n", f"{text}\n")
    assert [path.name for path in COMMAND_SOURCES if "[/" in path.read_text()] == []


async def test_untrusted_text_cannot_control_the_terminal(node: ScriptedNode, tmp_path: Path) -> None:
    """A user chose it: it would clear the screen, hide lines, or turn a name around."""
    text = "a\x1b[2J\x9b1A\x7f\u202eb"
    shown = r"a\u001b[2J\u009b1A\u007f\u202eb"
    failed = {"error_id": "e", "document": {"space": "chat", "key": text}, "channel": "say", "sender": text, "traceback": text}
    node.answers["ListSpaceErrors"] = [{"errors": [failed]}]
    for options in ([], ["--json"]):
        said = await typed(node, tmp_path, "space", "errors", "chat", *options)
        assert shown in said.out
        assert not set(text) & set(said.out) - set("a[2J1Ab")
    assert json.loads(said.out)["errors"][0]["sender"] == text


def test_errors_tables_and_lines_show_control_characters(capsys: pytest.CaptureFixture[str]) -> None:
    rows = table("name", "more", title="\x1b]0;x\x07")
    rows.add("\x1b[8m", one_line("\x9b8m"))
    out.print(rows, JSON('["\x9b"]'))
    say("\x1b[1A", hint="\x1b")
    report(failure_of(errors.HandlerRefused("no\x1b[2K\r")), as_json=False)
    said = capsys.readouterr()
    assert not re.search(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]", said.out + said.err)
    assert [line for line in said.out.splitlines() if "8m" in line] == [r"\u001b[8m  \u009b8m"]


def test_long_values_are_truncated_so_that_their_difference_shows() -> None:
    one, other = shortened_apart("x" * 100 + "1" + "y" * 100, "x" * 100 + "2" + "y" * 100, 48)
    assert (len(one), one[:1], one[-1:]) == (48, "…", "…")
    assert one.replace("1", "2") == other != one
    assert shortened_apart("a" * 70, "b", 48) == ("a" * 47 + "…", "b")


@pytest.mark.slow
@pytest.mark.parametrize("rows", [LONG_ROWS, 3 * LONG_ROWS], ids=["short", "long"])
def test_a_table_of_any_length_has_all_its_rows(rows: int, capsys: pytest.CaptureFixture[str]) -> None:
    made = table("name", ">place", "what", title="all")
    for place in range(rows):
        made.add(f"n{place}", place, one_line("\x1b[2J" if place else "茶"))
    out.print(made)
    title, head, first, *others = capsys.readouterr().out.splitlines()
    assert (title.rstrip(), head.split()) == ("all", ["name", "place", "what"])
    assert first.split() == ["n0", "0", "茶"]
    assert [line.split() for line in others] == [[f"n{place}", str(place), r"\u001b[2J"] for place in range(1, rows)]
    assert {line.index(r"\u001b") for line in others[: LONG_ROWS - 1]} == {first.index("茶")}


def test_a_long_table_shows_control_characters_of_cells_with_styles(capsys: pytest.CaptureFixture[str]) -> None:
    made = table("what")
    for _ in range(2 * LONG_ROWS):
        made.add(output.styled("said: ", "dim") + "\x1b[2J")
    out.print(made)
    assert set(capsys.readouterr().out.splitlines()[1:]) == {r"said: \u001b[2J"}


def test_a_long_table_truncates_only_truncatable_columns(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "60")
    made = table("document", "answer", "what")
    for _ in range(2 * LONG_ROWS):
        made.add("k" * 30, one_line("ok"), one_line("w" * 100))
    made.add("k" * 70, one_line("ok"), one_line("two\nlines"))
    out.print(made)
    _, *lines, last = capsys.readouterr().out.splitlines()
    assert set(lines) == {f"{'k' * 30}  ok      {'w' * 19}…"}
    assert last == f"{'k' * 70}  ok      two lines"


def test_a_table_that_would_break_short_words_is_a_list(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    shown = table("node", ">disk free", "gateway")
    shown.add("n1", "72 GiB", "127.0.0.1:23195")
    as_table = ["        disk", "node    free  gateway", "n1    72 GiB  127.0.0.1:23195"]
    as_list = ["node       n1", "disk free  72 GiB", "gateway    127.0.0.1:23195", ""]
    for columns, lines in (("29", as_table), ("26", as_list)):
        monkeypatch.setenv("COLUMNS", columns)
        out.print(shown)
        assert [line.rstrip() for line in capsys.readouterr().out.splitlines()] == lines


def test_a_long_key_is_folded_in_its_column(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    shown = table("document", "position")
    shown.add("k" * 60, "1.1")
    monkeypatch.setenv("COLUMNS", "40")
    out.print(shown)
    assert capsys.readouterr().out.split() == ["document", "position", "k" * 30, "1.1", "k" * 30]


def test_an_unwrapped_column_is_never_truncated(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    shown = table("=cluster", "=from (UTC)", ">shards")
    shown.add("c" * 32, "2023-11-14 22:13:20", "3")
    for columns in ("61", "50"):
        monkeypatch.setenv("COLUMNS", columns)
        out.print(shown)
        told = capsys.readouterr().out
        assert "c" * 32 in told
        assert "2023-11-14 22:13:20" in told


def test_rows_of_a_long_table_are_not_laid_out_one_by_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """That is what takes a minute for 100,000 of them."""
    render, laid_out = out.render, []
    monkeypatch.setattr(out, "render", lambda *given: laid_out.append(given) or render(*given))
    made = table("name")
    for place in range(3 * LONG_ROWS):
        made.add(place)
    out.print(made)
    assert len(laid_out) < LONG_ROWS
