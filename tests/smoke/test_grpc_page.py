"""Tests that the calls in docs/grpc.md run as printed, in order, and produce the output shown."""

from __future__ import annotations

import re
from contextlib import closing
from itertools import zip_longest
from pathlib import Path

import pytest

from tests.cli.terminal import until
from tests.manual.pages import ROOT, blocks
from tests.smoke.shell import TEST_TIMEOUT_S, CloneShell, require_grpcurl

pytestmark = [pytest.mark.slow, pytest.mark.timeout(TEST_TIMEOUT_S)]


def examples() -> list[tuple[str, str]]:
    """Return each `sh` block of the page with the output shown after it, which may be empty."""
    found = list(blocks(ROOT / "docs" / "grpc.md"))
    return [
        (block.text, following.text if following and following.language == "text" else "")
        for block, following in zip_longest(found, found[1:])
        if block.language == "sh"
    ]


def matches(shown: str, output: str) -> bool:
    """Return whether the output contains what the page shows. White space is ignored, and `...` matches anything."""
    pattern = ".*".join(map(re.escape, "".join(shown.split()).split("...")))
    return re.search(pattern, "".join(output.split())) is not None


def check_watch(shell: CloneShell, block: str) -> None:
    with shell.following(block) as output:
        until(output.read_text, lambda text: '"total": "5"' in text)
        shell.paste("moot doc send counter/calls add")
        until(output.read_text, lambda text: '"total": "6"' in text)


@pytest.mark.extended
def test_calls_run_as_printed(tmp_path: Path) -> None:
    require_grpcurl()
    with closing(CloneShell(tmp_path)) as shell:
        shell.reserve_ports("build/secure", secure=True)
        for block, shown in examples():
            if "CounterService/Watch" in block:
                check_watch(shell, block)
                continue
            done = shell.run(block)
            assert done.code == 0, f"exit code {done.code}\n{block}\n{done.out}"
            assert matches(shown, done.out), f"{block}\nthe page shows:\n{shown}\nthe output is:\n{done.out}"
        until(shell.processes, lambda left: not left)
