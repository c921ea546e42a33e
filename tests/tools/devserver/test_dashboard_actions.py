"""Tests for the actions of `moot dashboard`, each of which is a `moot` command that the page displays."""

from __future__ import annotations

import shlex
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from cluster.cli.consent import how_to_consent
from cluster.cli.node import drain
from cluster.cli.output import report
from cluster.errors import ClusterError, InvalidRequest
from cluster.foundation.command_errors import Exit, Refused
from cluster.foundation.consent import Plan
from cluster.tools.dashboard.actions import Actions, Outcome
from cluster.tools.dashboard.server import DashboardServer
from cluster.tools.rpc.calls import ClusterAccess
from tests.cli.terminal import called
from tests.tools.devserver.dashboard_serving import dashboard

DOCUMENT = {"document": "chat/50% off"}
NOWHERE = ClusterAccess(["127.0.0.1:9"], lambda who: {"principal": "olga@staff"})


@pytest.mark.parametrize(
    ("action", "fields", "line"),
    [
        ("send", {"channel": "say", "value": '{"text":\n"hi"}'}, """doc send 'chat/50% off' say '{"text": "hi"}'"""),
        ("send", {"channel": "go", "value": "", "as": "ann@acme"}, "doc send 'chat/50% off' go '{}' --as=ann@acme"),
        ("answer", {"value": "-5"}, "doc answer 'chat/50% off' ' -5'"),
        ("back", {"position": "1.42", "reason": "-x"}, "doc repair 'chat/50% off' --back-to 1.42 --reason=-x"),
        ("undrain", {"node": "n2"}, "node drain n2 --undo"),
    ],
)
def test_each_action_is_a_command_that_can_be_typed(
    action: str, fields: dict[str, str], line: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(drain, "ASK_TIMEOUT_S", 0.1)
    told = Actions(["--address", "127.0.0.1:9"]).line(action, {**DOCUMENT, **fields})
    assert told == f"moot {line}"
    tried = called(*shlex.split(told)[1:], "--json", cwd=tmp_path, MOOT_ADDRESS="127.0.0.1:9")
    assert tried.json["error"]["reason"] == "UNAVAILABLE", "its words are those that the command takes, and no node answers"


@pytest.mark.parametrize("action", ["send", "answer", "repair", "back"])
def test_no_action_trims_or_reformats_its_input(action: str) -> None:
    value = '{"a":" x ","b":0.10000000000000000001,"c":"\\ud83d"}'
    fields = {"document": "chat/pad ", "channel": "say", "value": value, "path": "/a ", "position": "1.2", "reason": " why "}
    words = Actions().command(action, fields)
    assert words[2] == "chat/pad "
    assert (
        words[3:]
        == {
            "send": ["say", value],
            "answer": [value],
            "repair": ["--patch", f'[{{"op": "replace", "path": "/a ", "value": {value}}}]', "--reason= why "],
            "back": ["--back-to", "1.2", "--reason= why "],
        }[action]
    )


@pytest.mark.parametrize(
    ("action", "fields", "told"),
    [
        ("send", {"channel": "say", "value": "@/etc/passwd"}, "not valid JSON"),
        ("send", {"channel": "--token-command=x", "value": "{}"}, "not a valid channel"),
        ("send", {"document": "--help", "channel": "say"}, "not a valid document"),
        ("answer", {}, "value is missing"),
        ("repair", {"path": "/title", "value": "1"}, "reason is missing"),
        ("back", {"position": "1.2.3", "reason": "x"}, "not a valid position"),
        ("drain", {"node": "--undo"}, "not a valid node"),
        ("back", {"position": "1.2", "reason": "a\0b"}, "cannot contain the character U"),
        ("answer", {"value": "[" + "1," * 70_000 + "1]"}, "exceeds 128 KiB"),
        ("down", {}, "no action"),
    ],
)
def test_no_field_names_a_file_or_another_option(action: str, fields: dict[str, str], told: str) -> None:
    with pytest.raises(ClusterError, match=told):
        Actions().line(action, {**DOCUMENT, **fields})


@pytest.mark.slow
async def test_only_the_page_itself_may_run_actions_and_a_read_only_page_may_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "random.py").write_text("raise SystemExit('a file of the working directory ran')")
    monkeypatch.chdir(tmp_path)
    order = {"action": "send", "fields": {"document": "chat/lobby", "channel": "say"}}
    async with dashboard(lambda: NOWHERE.routes, key="sesame", actions=Actions(["--address", "127.0.0.1:9"])) as page:
        known = {"authorization": "Bearer sesame"}
        for path in ("/api/line", "/api/do"):
            assert (await page.post(path, order)).status == 401
            assert (await page.post(path, order, **known, origin="http://evil.example")).status == 403
            assert (await page.post(path, order, **known, content_type="text/plain")).status in (400, 403, 415)
            assert (await page.post(path, {"action": "send"}, **known)).status == 400
        assert (await page.post("/api/line", order, **known)).json["line"].startswith("moot doc send")
        failed = await page.post("/api/do", order, **known)
        assert failed.json["outcome"] == "unreachable"
        assert "nothing changed" in failed.json["output"]
        assert failed.headers["x-accel-buffering"] == "no", "nginx must pass on events at once"
    async with dashboard(lambda: NOWHERE.routes) as page:
        refused = await page.post("/api/do", order)
        assert (refused.status, refused.reason) == (403, "PERMISSION_DENIED")


async def test_an_action_that_needs_consent_shows_the_command_that_gives_it(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    plan = Plan.of(["1f"], [])
    report(
        Refused("eve is back\n  next     moot down", next_step=how_to_consent(plan, []), reason="CONSENT_REQUIRED"),
        as_json=False,
    )
    monkeypatch.setattr(Actions, "run", AsyncMock(return_value=Outcome.of(Exit.REFUSED, capsys.readouterr().err)))
    order = {"action": "back", "fields": {**DOCUMENT, "position": "1.2", "reason": "undo"}}
    async with dashboard(lambda: NOWHERE.routes, actions=Actions()) as page:
        result = (await page.post("/api/do", order)).json
    assert (result["outcome"], result["output"].splitlines()[0]) == ("refused", "error: eve is back")
    command = f"moot doc repair 'chat/50% off' --back-to 1.2 --reason=undo --consent {plan.digest}"
    assert result["next"] == [{"text": "to accept this plan, run: "}, {"command": command}]


@pytest.mark.parametrize("status", [-9, Exit.INTERRUPTED])
def test_the_outcome_of_a_killed_command_is_unknown(status: int) -> None:
    assert Outcome.of(status, "").code is Exit.UNKNOWN


async def test_an_action_that_is_not_utf_8_is_an_invalid_request() -> None:
    request = AsyncMock()
    request.body.return_value = b'{"action": "\xff", "fields": {}}'
    with pytest.raises(InvalidRequest, match="cannot parse the action"):
        await DashboardServer(list, actions=Actions())._line(request)
