"""Tests that every command in the manual runs as printed and produces the output shown.

The commands are extracted from the pages. All pages share a five-node cluster, as `moot up --nodes 5` creates it, and a secure
cluster with an archive. stages.py defines each command's setup and lists the commands that cannot run here.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from cluster.client import connect
from cluster.tools.local.local_cluster import LocalCluster
from cluster.tools.local.ports import choose_ports
from tests.cli.terminal import moot, until
from tests.manual import stages
from tests.manual.pages import PAGES, ROOT, Typed, commands, files
from tests.manual.reader import Reader
from tests.manual.stages import entry
from tests.seeds import extended

TYPED = {page: found for page in PAGES if (found := list(commands(page)))}
COSTLY_PAGES = (
    "deploy/README.md",
    "docs/rollback.md",
    "docs/authoring/dev.md",
    "docs/authoring/wasm.md",
    "docs/authoring/browser.md",
    "docs/authoring/tutorial.md",
    "docs/authoring/typescript.md",
)
"""The pages whose commands run only in the extended tier."""
TIERED_PAGES = [extended(page) if str(page.relative_to(ROOT)) in COSTLY_PAGES else page for page in TYPED]
LOOK_AGAIN_S = 30


@dataclass(frozen=True, slots=True)
class Clusters:
    """plain, secure: running clusters. places: see Reader."""

    plain: LocalCluster
    secure: LocalCluster
    places: dict[str, str]


@pytest.fixture(scope="module")
def clusters(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Clusters]:
    home = tmp_path_factory.mktemp("manual")
    ((client, peer, gossip, metrics),) = choose_ports(1, 4)
    for name in ("archive", "machine"):
        (home / name).mkdir()
    plain = LocalCluster.create(home / "plain", 5, shards=5, http=True)
    plain.configure(plain.nodes[0], metrics_port=metrics)
    archived = {"archive": str(home / "archive"), "archive_every_ms": 100}
    secure = LocalCluster.create(home / "secure", 3, settings=archived, secure=True)
    places = {
        "127.0.0.1:7400": plain.nodes[0].address,
        "127.0.0.1:7409": f"127.0.0.1:{metrics}",
        "--client-port 7500 --peer-port 7501": f"--client-port {client} --peer-port {peer}",
        "--gossip-port 7502": f"--gossip-port {gossip}",
        "--port 7490": "--port 0",
        "s3://backups/moot": str(home / "archive"),
        "/var/lib/moot": str(home / "machine"),
        " cluster/examples/": f" {ROOT}/cluster/examples/",
    }
    with ExitStack() as stack, ThreadPoolExecutor() as pool:
        folders = [str(plain.folder), str(secure.folder)]
        for folder in folders:
            stack.callback(moot, "down", "--data", folder, cwd=home)
        for started in pool.map(lambda folder: moot("up", "--detach", "--data", folder, cwd=home), folders):
            assert started.code == 0, started.err
        plain.refresh()
        secure.refresh()
        asyncio.run(stages.furnish(lambda who: connect(*plain.addresses, principal=who)))
        yield Clusters(plain, secure, places)


@pytest.fixture
def reader(clusters: Clusters, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Reader]:
    """Somebody with an empty folder. What is followed there ends afterwards."""
    monkeypatch.setattr("cluster.cli.cluster_calls.OPEN_TIMEOUT_MS", 20_000)  # a node may stand still for seconds
    made = Reader(tmp_path / "here", clusters.plain, clusters.places)
    yield made
    for following in made.following:
        following.end()


@pytest.mark.parametrize("page", TIERED_PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_commands_run_as_printed(page: Path, clusters: Clusters, reader: Reader) -> None:
    for name, text in files(page).items():
        (reader.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (reader.folder / name).write_text(text)
    check([typed for typed in TYPED[page] if not entry(stages.LAST | stages.BUSY, typed)], clusters, reader)
    reader.local = clusters.plain
    reader.have_running()


@pytest.mark.extended
def test_commands_about_busy_nodes_run_as_printed(clusters: Clusters, reader: Reader, tmp_path: Path) -> None:
    own = reader.local = LocalCluster.create(tmp_path / "busy", 1, shards=1, tied=True)
    try:
        own.start(own.nodes[0])
        busy = [typed for found in TYPED.values() for typed in found if entry(stages.BUSY, typed)]
        check(busy, replace(clusters, plain=own), reader)
    finally:
        own.kill_all()


@pytest.mark.extended
def test_commands_that_take_nodes_away_run_as_printed(clusters: Clusters, reader: Reader) -> None:
    """They are the last ones, because their cluster is of no use for other pages."""
    check([typed for found in TYPED.values() for typed in found if entry(stages.LAST, typed)], clusters, reader)


def check(typed: Sequence[Typed], clusters: Clusters, reader: Reader) -> None:
    """Run these commands, but for those that cannot run here, and compare what is wrong with what is known to be."""
    wrong = {each: why for each in typed if not stages.why_not(each) and (why := attempted(reader, clusters, each))}
    assert not wrong, "\n\n".join(f"{each.place}: {each.text}\n{why}" for each, why in wrong.items())


def attempted(reader: Reader, clusters: Clusters, typed: Typed) -> str:
    """Run a command as a reader would. Says what is wrong; empty if it works and shows what the page shows."""
    reader.local = clusters.secure if entry(stages.SECURE, typed) else clusters.plain
    if before := entry(stages.BEFORE, typed):
        before(reader)
    if begun := entry(stages.FOLLOWED, typed):
        following = reader.follow(typed.text, begun)
        if meanwhile := entry(stages.MEANWHILE, typed):
            meanwhile(reader)
            until(lambda: missing(typed.shown, following.output.read_text()), lambda line: not line)
        return missing(typed.shown, following.output.read_text())
    deadline = time.monotonic() + (LOOK_AGAIN_S if entry(stages.LOOKS, typed) else 0)
    while (wrong := compared(reader, typed)) and time.monotonic() < deadline:
        time.sleep(0.3)
    if after := entry(stages.AFTER, typed):
        after(reader)
    return wrong


def compared(reader: Reader, typed: Typed) -> str:
    """Run a command to its end. Says how its exit code or its output differ from the page."""
    done = reader.type(typed.text)
    refused = any(line.startswith("error:") for line in typed.shown)
    if done.code != bool(entry(stages.ANSWERS_NO, typed)) and not refused:
        return f"exit code {done.code}: {done.out}{done.err}"
    return missing([reader.here(line) for line in typed.shown], done.out + done.err)


def missing(shown: Sequence[str], output: str) -> str:
    """The first line of a page that the output lacks; empty if it has them all, in their order. `...` stands for anything."""
    lines = iter(output.splitlines())
    for line in filter(str.strip, shown):
        wanted = ".*".join(re.escape(part) for part in shape(line).split("..."))
        if not any(re.fullmatch(wanted, shape(each)) for each in lines):
            return f"the page shows {line!r}, the command:\n{output}"
    return ""


def shape(line: str) -> str:
    """A line without what differs from run to run: numbers, units, plurals, names of nodes, and how many of them there are."""
    line = re.sub(r"health \d of 8.*", "healthy", line)  # on a busy machine, a node stalls even if its score stays 0
    line = re.sub(r"\b[0-9a-f]{8,}\b|\b[0-9][\w.,:]*|\?", "#", line)
    line = re.sub(r"\bn[0-9]\b(?:\(lost\))?", "node", line)
    line = re.sub(r"# (?:ms|s|min|h|d|bytes|[KMGT]iB)\b", "#", line)
    line = re.sub(r"(node|#)(?:[ ,-]+\1)+", r"\1", " ".join(line.split()))
    line = re.sub(r"(?<=# )(\w{3,}?)s\b", r"\1", line)
    return re.sub(r"(--\w+ #)(?: \1)+", r"\1", line)


def test_output_that_varies_between_runs_is_ignored() -> None:
    page = ["node  state    disk free  up", "n4    stopped          ?  2 min", "...", "2 shards left on n4: 1, 3"]
    output = "node  state    disk free  up\nn5    stopped   72.0 GiB   4 s\nmore\n1 shard left on n1: 2\n"
    assert missing(page, output) == ""
    assert "stopped" in missing(page, output.replace("stopped", "alive"))
    assert missing(["a", "b"], "b\na\n")
    assert missing(["n1  dead  healthy"], "n1  dead  health 0 of 8 (0 is best), stalled 5 times") == ""


def test_the_skip_list_names_only_commands_of_the_manual() -> None:
    typed = [each for found in TYPED.values() for each in found]
    unused = [beginning for beginning in stages.CANNOT_RUN if not any(entry({beginning: True}, each) for each in typed)]
    assert unused == [], "the manual has no such command any more"
    assert sum(not stages.why_not(each) for each in typed) > 80
