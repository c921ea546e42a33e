"""Tests that the quickstart leads from a wheel to a deployed application that survives the loss of its leader."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.cli.terminal import until
from tests.documents.typescript.project import needs_node
from tests.manual.pages import ROOT, blocks
from tests.prerequisites import skip_outside_ci
from tests.smoke.shell import DEFAULT_ADDRESS, TEST_TIMEOUT_S, TIMEOUT_S, Shell, WheelShell
from tests.tools.devserver.browser import CHROMIUM, Tab, browsing
from tests.tools.devserver.gestures import click

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.timeout(TEST_TIMEOUT_S), needs_node]

PAGE = ROOT / "docs" / "quickstart.md"
_, CREATE, RUN, DEPLOY, SEND, WHERE, KILL, RESTART, CLEAN_UP = (block.text for block in blocks(PAGE) if block.language == "sh")
(CLASS,) = (block.text for block in blocks(PAGE) if block.language == "python")
(URL,) = re.findall(rf"`(http://{DEFAULT_ADDRESS}/\S+)`", PAGE.read_text())
NPM = {"npm_config_prefer_offline": "true", "npm_config_ignore_scripts": "true", "npm_config_audit": "false"}


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[WheelShell]:
    if CHROMIUM is None:
        skip_outside_ci("Chromium is not installed")
    with closing(WheelShell(tmp_path, **NPM)) as shell:
        yield shell


async def log_in(tab: Tab) -> None:
    await tab.until("!document.querySelector('#login').hidden")
    await tab.run("window.prompt = () => 'ann'; window.isOld = true")
    await click(tab, "Log in")
    await tab.until("!window.isOld && document.readyState === 'complete'")  # a login reloads the page


async def add(tab: Tab, item: str) -> None:
    await tab.until("!document.querySelector('input').disabled")
    await tab.run(f"document.querySelector('input').value = '{item}'; document.querySelector('form').requestSubmit()")


async def until_listed(tab: Tab, *items: str) -> None:
    await tab.until(f"[...document.querySelectorAll('li')].map((each) => each.textContent).join() === '{','.join(items)}'")


def leader(shell: Shell) -> str:
    header, row = until(lambda: shell.run(WHERE), lambda done: done.code == 0, TIMEOUT_S).out.splitlines()[-2:]
    return row.split()[header.split().index("leader")]


def kill_and_write(shell: Shell, node: str) -> None:
    printed = shell.paste(KILL.replace("n2", node))
    assert json.loads(printed[printed.index("{") :]) == {"notes": ["tea", "milk"]}


async def test_every_step_works_from_a_wheel_outside_the_checkout(shell: WheelShell, tmp_path: Path) -> None:
    shell.install()

    shell.paste(CREATE)
    assert CLASS in (shell.directory / "shopping/__init__.py").read_text()
    async with browsing("about:blank", tmp_path, ready="true") as tab:
        with shell.following(RUN) as output:
            until(output.read_text, lambda text: re.search(r"Local: .*\n", text), TIMEOUT_S)
            await tab.call("Page.navigate", url=output.read_text().partition("Local:")[2].split()[0])
            await log_in(tab)
            await add(tab, "discarded")
            await until_listed(tab, "discarded")

        cluster = shell.reserve_ports(".moot")
        shell.paste(DEPLOY)
        shell.paste(SEND)
        killed = leader(shell)
        # The hardest case for the page: it also loses the node that served it.
        await tab.call("Page.navigate", url=URL.replace(DEFAULT_ADDRESS, cluster.find(killed).address))
        await log_in(tab)
        await until_listed(tab, "tea")

        kill_and_write(shell, killed)
        await add(tab, "bread")
        await until_listed(tab, "tea", "milk", "bread")
        assert tab.complaints == []

    assert f"{killed} is back" in shell.paste(RESTART.replace("n2", killed))
    shell.paste(CLEAN_UP)
    until(shell.processes, lambda left: not left)
