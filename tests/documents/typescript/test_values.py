"""Tests that send the manual's table of values from every client to documents in both languages."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest

from chaos.live.processes import LiveCluster
from cluster import sync
from cluster.documents.api.document import Document
from cluster.documents.http.requests import BadRequest
from cluster.errors import HandlerFailed, InvalidArguments, InvalidPayload
from cluster.simulate.importing import load
from tests.cli.terminal import called
from tests.documents.typescript.project import HERE, needs_node, project, with_packages
from tests.documents.typescript.value_table import PYTHON, REJECTED, ROWS, TYPESCRIPT, Row
from tests.end_to_end.clusters import kept_running
from tests.router.javascript import SERVED

pytestmark = needs_node
in_both_languages = pytest.mark.parametrize("language", ["python", "typescript"])

ANN = "ann@acme"
PYTHON_ROWS = [row for row in ROWS if row.python]
JAVASCRIPT_ROWS = [row for row in ROWS if row.javascript]
JSON_ROWS = [row for row in ROWS if row.json]

Outcomes = list[tuple[bool, Any]]
"""For each message, whether it was accepted, and its result or error message."""


@pytest.fixture(scope="module")
def sources(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    folder = with_packages(tmp_path_factory.mktemp("values"))
    (folder / "values.py").write_text(PYTHON)
    (folder / "pyproject.toml").write_text('[tool.moot]\ndocument = "values.py"\n')
    shutil.copy(HERE / "send_values.mjs", folder)
    return {"python": folder / "values.py", "typescript": project(folder, "typed", TYPESCRIPT)}


@pytest.fixture(scope="module")
def classes(sources: dict[str, Path]) -> dict[str, type[Document]]:
    return {language: load(path) for language, path in sources.items()}


@pytest.fixture(scope="module")
def live(sources: dict[str, Path], classes: object) -> Iterator[LiveCluster]:
    """One node with a space for each language. Loading the classes has built the project."""
    yield from kept_running(LiveCluster(sources["python"].parent / "cluster", 1, shards=1, http=True), sources)


@pytest.fixture(scope="module")
def client(live: LiveCluster) -> Iterator[sync.Client]:
    with sync.connect(*live.addresses, principal=ANN, open_timeout_ms=20_000, call_timeout_ms=30_000) as connected:
        yield connected


def check(language: str, rows: list[Row], outcomes: Outcomes, view: dict[str, Any], named: str = "given") -> None:
    """Compare the outcomes and the final state with the table. named: what each error message must contain."""
    assert rows
    stored: dict[str, list[Any]] = {row.field: [] for row in ROWS}
    for row, (accepted, text) in zip(rows, outcomes, strict=True):
        if (row.stored if language == "python" else row.received) == REJECTED:
            assert (accepted, named in str(text)) == (False, True), (row, text)
        else:
            assert accepted, (row, text)
            assert language == "python" or text == row.received, row
            stored[row.field].append(json.loads(row.stored))
    assert view == stored


@contextmanager
def noting_rejection(outcomes: Outcomes) -> Iterator[None]:
    try:
        yield
    except (TypeError, InvalidPayload, InvalidArguments) as error:
        outcomes.append((False, str(error)))


def sent_by_node(folder: Path, *target: str) -> Any:
    messages = json.dumps([(f"add_{row.field}", row.javascript) for row in JAVASCRIPT_ROWS])
    command = ["node", "--experimental-websocket", "send_values.mjs", messages, *target]
    environment = os.environ | {"MOOT": str(Path(sys.executable).with_name("moot"))}
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@in_both_languages
async def test_asyncio_client(live: LiveCluster, language: str) -> None:
    async with live.client() as client:
        document, outcomes = client.document(language, "asyncio"), Outcomes()
        for row in PYTHON_ROWS:
            with noting_rejection(outcomes):
                outcomes.append((True, (await document.send(f"add_{row.field}", {"given": row.value})).value))
        check(language, PYTHON_ROWS, outcomes, (await document.read()).value)


@in_both_languages
def test_synchronous_client(client: sync.Client, language: str) -> None:
    document, outcomes = client.document(language, "sync"), Outcomes()
    for row in PYTHON_ROWS:
        with noting_rejection(outcomes):
            outcomes.append((True, document.send(f"add_{row.field}", {"given": row.value}).value))
    check(language, PYTHON_ROWS, outcomes, document.read().value)


@in_both_languages
def test_python_test_kit(classes: dict[str, type[Document]], language: str) -> None:
    ann, outcomes = classes[language].simulate().visitor(ANN), Outcomes()
    for row in PYTHON_ROWS:
        with noting_rejection(outcomes):
            outcomes.append((True, ann.send(f"add_{row.field}", {"given": row.value})))
    check(language, PYTHON_ROWS, outcomes, ann.view())


@in_both_languages
def test_browser_client(live: LiveCluster, sources: dict[str, Path], language: str) -> None:
    target = (f"{language}/browser", SERVED.as_uri(), live.nodes[0].url)
    check(language, JAVASCRIPT_ROWS, *sent_by_node(sources[language].parent, *target))


@in_both_languages
@pytest.mark.extended
def test_javascript_test_kit(sources: dict[str, Path], language: str) -> None:
    check(language, JAVASCRIPT_ROWS, *sent_by_node(sources[language].parent, str(sources[language])))


@in_both_languages
def test_command_line(live: LiveCluster, client: sync.Client, language: str, tmp_path: Path) -> None:
    options, outcomes = ("--json", "--as", ANN, "--address", live.addresses[0]), Outcomes()
    for row in JSON_ROWS:
        done = called("doc", "send", f"{language}/cli", f"add_{row.field}", f'{{"given": {row.json}}}', *options, cwd=tmp_path)
        outcomes.append((False, done.json["error"]["message"]) if done.code else (True, done.json["answer"]))
    check(language, JSON_ROWS, outcomes, client.read(language, "cli").value)


@in_both_languages
def test_http(live: LiveCluster, client: sync.Client, language: str) -> None:
    client.create(language, "http")
    headers, outcomes = {"moot-principal": ANN, "content-type": "application/json"}, Outcomes()
    with closing(HTTPConnection("127.0.0.1", live.nodes[0].http_port, timeout=30)) as connection:
        for row in JSON_ROWS:
            connection.request("POST", f"/{language}/http/add_{row.field}", f'{{"given": {row.json}}}', headers)
            response = connection.getresponse()
            outcomes.append((response.status != 400, response.read().decode()))
    check(language, JSON_ROWS, outcomes, client.read(language, "http").value, named="body")


@pytest.mark.parametrize("word", ["constructor", "__proto__", "toString", "hasOwnProperty"])
def test_a_typescript_dictionary_inherits_no_keys(classes: dict[str, type[Document]], word: str) -> None:
    document = classes["typescript"].simulate()
    for reset, count in ((False, 1), (False, 2), (True, 1)):
        document.visitor(ANN).count(word=word, reset=reset)
        assert document.state["words"] == {word: count}


def test_a_typescript_dictionary_keeps_has_own_property(sources: dict[str, Path]) -> None:
    code = TYPESCRIPT.replace("doc.words[word] ?? 0", 'doc.words.hasOwnProperty("tea") ? 10 : doc.words[word] ?? 0')
    document = load(project(sources["python"].parent, "guarded", code)).simulate()
    for word in ("constructor", "__proto__", "tea", "hasOwnProperty"):
        document.visitor(ANN).count(word=word, reset=False)
    assert document.state["words"] == {"constructor": 1, "__proto__": 1, "tea": 1, "hasOwnProperty": 11}


def test_javascript_sends_what_stringify_preserves() -> None:
    subprocess.run(["node", HERE / "like_stringify.mjs"], check=True, timeout=100)


def test_a_map_is_not_stored_as_an_empty_dictionary(classes: dict[str, type[Document]]) -> None:
    with pytest.raises(HandlerFailed, match="is no plain object"):
        classes["typescript"].simulate().visitor(ANN).store_map()


def test_equal_decimals_name_one_row(classes: dict[str, type[Document]]) -> None:
    ann = classes["typescript"].simulate().visitor(ANN)
    prices = ("1.50", "1.50", "1.5", "0.0000001", "1.0e-7", "100", "1e2", "100.0")
    assert [ann.quote(price=price) for price in prices] == [1, 1, 1, 2, 2, 3, 3, 3]


def test_no_argument_delivers_a_string_to_a_typescript_int(classes: dict[str, type[Document]]) -> None:
    ann, large = classes["typescript"].simulate().visitor(ANN), str(-(2**53))
    with pytest.raises(InvalidArguments, match=r"order\.items\[1\]\.count: .* declare a bigint"):
        ann.order(items=[{"id": 1}, {"id": 2, "count": large}])
    with pytest.raises(InvalidArguments, match=r"next\.id: "):
        ann.view({"next": {"id": large}})
    with pytest.raises(BadRequest, match="id: "):
        ann.http.get(f"/page/{2**53}")
    ann.order(items=[{"id": large, "count": "5"}])
    (ask,) = ann.asks()
    assert ask.request == [1]
    with pytest.raises(InvalidPayload, match=r"value: .* declare a bigint"):
        ann.answer(ask.id, large)
    ann.answer(ask.id, 5)
