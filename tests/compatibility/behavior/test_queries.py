"""Tests that queries have the results of earlier releases under every pin, and that page tokens survive an upgrade.

Today's results differ from those of 0.7.0 in three ways. Text is normalized. Before edition 0.7, Chinese characters match in
any order, and `listing` reveals the number of documents, both as in 0.6.0.
"""

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from unicodedata import normalize

import pytest

from cluster.documents.deploy.old_pins import EDITIONS
from tests.compatibility.behavior.corrections import numbers
from tests.compatibility.behavior.generate_library import USERS, generate_library
from tests.seeds import at_both_sizes, first_seed
from tests.upgrade.release import ROOT, earlier_releases, packed, unpacked

pytestmark = pytest.mark.slow

SEEDS_IN_FULL = 20
WITHOUT_AGGREGATES = ("0.1", "0.2")
IDEOGRAPH = re.compile("([\u3400-\u9fff])")
NARROWED_BY_0_7 = re.compile(r"C\+\+|C#|^\W+$")
"""The searches for which 0.6.0 ignored symbols, and so returned unrelated documents."""


@pytest.fixture
def observe(request, tmp_path_factory):
    """A function that runs libraries on a release, or on today's code if the version is empty. Its result is by name."""
    if sys.version_info >= (3, 14):
        pytest.skip("earlier releases do not run on Python 3.14: use `make test-slow PYTHON=python3.13`")
    releases = {release.version: release for release in packed()}

    def observe(version, libraries):
        code = unpacked(releases[version], Path(request.config.cache.mkdir("releases"))) if version else ROOT
        output = subprocess.check_output(
            [sys.executable, "-W", "ignore", "-m", "tests.compatibility.behavior.observe_queries", str(code)],
            cwd=tmp_path_factory.mktemp("queries"),
            env=os.environ | {"PYTHONPATH": f"{code}{os.pathsep}{ROOT}"},
            input=json.dumps(libraries).encode(),
        )
        return dict(zip([each.name for each in libraries], json.loads(output), strict=True))

    return observe


def knows(version, edition):
    return numbers(edition or "0.5") <= numbers(version)


def reference_query(query, edition):
    """The query that gives today's result on 0.7.0."""
    if "text" not in query["where"]:
        return query
    text = normalize("NFC", query["where"]["text"])
    if knows("0.6.0", edition):
        text = IDEOGRAPH.sub(r" \1", text)
    return query | {"where": query["where"] | {"text": text}}


def reference(library, edition):
    """The library that gives today's results on 0.7.0."""
    notes = [note | {"text": normalize("NFC", note["text"])} for note in library.notes]
    queries = [reference_query(each, edition) for each in library.queries]
    converted = library._replace(notes=notes, queries=queries)
    return library if converted == library else converted._replace(name=f"{library.name}_reference")


def resumptions(library, runs):
    """The number of each query that an earlier release has a token for, with that token and the key at which it ends."""
    runs = [run[library.name] for run in runs if library.name in run]
    pages = [(number, run["tokens"][number], run["keys"][number]) for run in runs for number in range(len(library.queries))]
    return list(dict.fromkeys((number, token, keys[0]) for number, token, keys in pages if token))


def follows(library, query, key, other):
    """Whether a key comes after another in the order of a query."""
    places = {note["key"]: (note["title"], note["key"]) for note in library.notes}
    return places[key] < places[other] if query["reverse"] else places[key] > places[other]


@at_both_sizes
def test_queries_keep_their_results_and_tokens(observe, in_full):
    version = earlier_releases()[-1].version
    editions = ["", *(each for each in EDITIONS.values() if knows(version, each) and each not in WITHOUT_AGGREGATES)]
    seeds = range(first_seed(), first_seed() + SEEDS_IN_FULL) if in_full else range(1)
    libraries = [(generate_library(seed, edition), edition) for seed in seeds for edition in editions]

    def observe_release(version):
        known = [(library, reference(library, edition)) for library, edition in libraries if knows(version, edition)]
        return observe(version, list({each.name: each for pair in known for each in pair}.values()))

    previous = observe_release(version)
    oldest = observe_release("0.6.0")
    resumed = {library.name: resumptions(library, [previous, oldest]) for library, _ in libraries}
    assert sum(map(len, resumed.values())) > 10 * len(libraries), "queries without results would prove nothing"

    def with_tokens(library):
        later = [library.queries[number] | {"after": token} for number, token, _ in resumed[library.name]]
        return library._replace(queries=library.queries + later)

    today = observe("", [with_tokens(library) for library, _ in libraries])

    for library, edition in libraries:
        now = today[library.name]
        reference_name = reference(library, edition).name
        check_results(library, now, previous[library.name], previous[reference_name])
        check_resumptions(library, now, resumed[library.name])
        if knows("0.6.0", edition):
            check_restored_results(library, now, oldest[reference_name])
        else:
            assert now["documents"] == previous[library.name]["documents"], library.name


def check_results(library, now, before, expected):
    for number, query in enumerate(library.queries):
        assert now["keys"][number] == expected["keys"][number], (library.name, query)
        if now["keys"][number] == before["keys"][number]:
            assert now["tokens"][number] == before["tokens"][number], f"a rollback rejects the token: {library.name}, {query}"


def check_resumptions(library, now, resumed):
    for (number, _, last), keys in zip(resumed, now["keys"][len(library.queries) :], strict=True):
        query = library.queries[number]
        assert keys == [key for key in now["keys"][number] if follows(library, query, key, last)], (library.name, query)


def check_restored_results(library, now, before):
    assert now["documents"] == {who: before["documents"][who] if who in library.listers else 0 for who in USERS}, library.name
    for number, query in enumerate(library.queries):
        if not NARROWED_BY_0_7.search(query["where"].get("text", "")):
            assert set(now["keys"][number]) >= set(before["keys"][number]), (library.name, query)
