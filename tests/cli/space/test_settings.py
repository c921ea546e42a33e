"""Tests that `moot space settings` sends its arguments unchanged and shows the resulting settings."""

from __future__ import annotations

from pathlib import Path

from cluster.errors import UnknownSpace
from tests.cli.scripted import ScriptedNode, typed

FOUND = {
    "settings": [
        {"name": "steps_max", "value": "5000", "usual": "1000000", "legal": "1000..2000000", "about": "steps of one message"},
        {"name": "history_days", "usual": "as the nodes are configured", "legal": "0..36500", "about": "how long"},
    ],
    "changes": [{"at_ms": 1_700_000_000_000, "by": "ann@staff", "what": "steps_max = 5000", "reason": "open to all"}],
}


async def test_settings_are_sent_as_they_were_typed_and_shown(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["GetSpaceSettings"] = [FOUND]
    node.answers["ConfigureSpace"] = [{"changed": True}]
    shown = await typed(node, tmp_path, "space", "settings", "chat")
    assert (shown.code, "5,000" in shown.out, "open to all" in shown.out) == (0, True, True)
    assert node.asked("ConfigureSpace") == [], "nothing is to be changed"
    change = ("--set", "steps_max=5000", "--reset", "history_days", "--reason", "open to all", "--json")
    done = (await typed(node, tmp_path, "space", "settings", "chat", *change)).json
    assert (done["changed"], done["settings"]) == (True, {"steps_max": 5000, "history_days": None})
    asked = {"steps_max": '"5000"', "history_days": "null"}
    assert node.asked("ConfigureSpace") == [{"space": "chat", "settings": asked, "reason": "open to all", "consent": ""}]
    for wrong in (("--set", "steps_max"), ("--set", "steps_max=5000", "--reset", "steps_max")):
        assert (await typed(node, tmp_path, "space", "settings", "chat", *wrong)).code == 2
    assert len(node.asked("ConfigureSpace")) == 1


async def test_operators_can_forbid_python_before_the_space_exists(node: ScriptedNode, tmp_path: Path) -> None:
    only = {"name": "code", "value": '"wasm"', "usual": "any", "legal": "any | wasm", "about": "what new code is written in"}
    forbid = ("space", "settings", "chat", "--set", "code=wasm")
    node.answers["ConfigureSpace"] = [{"changed": True}]
    node.answers["GetSpaceSettings"] = [UnknownSpace("no space 'chat' is deployed")]
    done = await typed(node, tmp_path, *forbid)
    assert (done.code, "is first deployed" in done.out) == (0, True)
    assert (await typed(node, tmp_path, *forbid, "--json")).json["changed"] is True
    assert (await typed(node, tmp_path, "space", "settings", "chat")).code == 4
    node.answers["GetSpaceSettings"] = [{"settings": [only]}]
    shown = await typed(node, tmp_path, *forbid)
    assert (shown.code, "wasm" in shown.out) == (0, True)
