"""Tests for the actions of `moot dashboard`, each of which is a `moot` command that the page displays."""

from __future__ import annotations

import shlex
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from cluster.cli.node import drain
from cluster.errors import ClusterError, InvalidRequest
from cluster.tools.dashboard.actions import Actions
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
        assert (failed.status, failed.reason) == (409, "UNAVAILABLE")
        assert "nothing changed" in failed.json["error"]["message"]
        assert failed.headers["x-accel-buffering"] == "no", "nginx must pass on events at once"
    async with dashboard(lambda: NOWHERE.routes) as page:
        refused = await page.post("/api/do", order)
        assert (refused.status, refused.reason) == (403, "PERMISSION_DENIED")


async def test_an_action_that_needs_consent_shows_the_command_that_gives_it(monkeypatch: pytest.MonkeyPatch) -> None:
    refusal = {"reason": "CONSENT_REQUIRED", "message": "eve is back", "state": "", "next": "", "details": {"digest": "1f"}}
    monkeypatch.setattr(Actions, "run", AsyncMock(return_value={"error": refusal}))
    order = {"action": "back", "fields": {**DOCUMENT, "position": "1.2", "reason": "undo"}}
    async with dashboard(lambda: NOWHERE.routes, actions=Actions()) as page:
        error = (await page.post("/api/do", order)).json["error"]
    assert error["message"] == "eve is back"
    assert error["next"][-1] == {"command": "moot doc repair 'chat/50% off' --back-to 1.2 --reason=undo --consent 1f"}


async def test_an_action_that_is_not_utf_8_is_an_invalid_request() -> None:
    request = AsyncMock()
    request.body.return_value = b'{"action": "\xff", "fields": {}}'
    with pytest.raises(InvalidRequest, match="cannot parse the action"):
        await DashboardServer(list, actions=Actions())._line(request)
