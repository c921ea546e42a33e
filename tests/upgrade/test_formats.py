"""Tests that the current code reads the data of every release, and can read what it writes.

A failure here means that a format used by other releases has changed. See docs/internals/formats.md.
"""

from __future__ import annotations

import difflib
import enum
import functools
import importlib
import json
import pkgutil
import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any

import msgspec
import pytest

import cluster
from cluster.ids import NodeId
from cluster.node.admin.node_calls import ADDED
from cluster.node.membership.cluster_file import load_cluster_file, store_cluster_file
from cluster.node.membership.data_directory import load_directory_identity
from cluster.replay.verify import replay
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.memory import MemoryEngine
from cluster.tools.local.local_cluster import LocalCluster
from cluster.v1 import admin_pb2
from tests.upgrade.formats import ENUMERATIONS, FAMILIES, GOSSIP, INTERNAL, PEER, WIDENED, Format, formats, is_added
from tests.upgrade.old_names import RENAMED, at
from tests.upgrade.record import (
    DOCUMENT,
    OWNER,
    SAMPLES,
    WITHOUT_FLOWS,
    bytes_of,
    described,
    public_protocol,
    read_paragraphs,
    record,
    samples_of,
    write_files,
)
from tests.upgrade.release import peer_releases
from tests.upgrade.schema import Descriptions, shown
from tests.upgrade.showcase import Showcase
from tests.upgrade.voyage import Voyage

RELEASES = sorted(path.name for path in SAMPLES.iterdir())
PEERS = [release.version for release in peer_releases()]
ANSWERS_OF = {"0.8.0": 7, "0.9.0": 8}
"""The `NodeCall.answers` that the nodes of each release send."""
FORMATS = formats()
PAGE = Path(__file__).parents[2] / "docs" / "internals" / "formats.md"

every_release = pytest.mark.parametrize("release", RELEASES)


def changes(release: str, known: Sequence[Format]) -> list[str]:
    """What is encoded in another way than in a release.

    Peer formats count for every release: an older node must understand its rejection, and clients keep feed tokens.
    """
    recorded = read_paragraphs((SAMPLES / release / "types.txt").read_text())
    for title, (old, new) in WIDENED.get(release, {}).items():
        recorded[title] = [line.replace(old, new) for line in recorded[title]]
    today = described(known, RENAMED.get(release, {}), functools.partial(is_added, release))
    found = [f"{title}: {release} has no such format" for title in today if title not in recorded]
    for title, lines in today.items():
        if recorded.get(title, lines) != lines:
            diff = [line for line in difflib.ndiff(recorded[title], lines) if line[0] in "+-"]
            found.append("\n  ".join([f"{title} is not as in {release}:", *diff]))
    return found


# -- types -------------------------------------------------------------------------------------------------------------------


def test_there_are_samples_of_a_release() -> None:
    assert "0.1.0" in RELEASES


def test_a_node_talks_to_the_previous_release_and_reads_the_data_of_all() -> None:
    assert PEER.read_from == samples_of(PEERS[0])["versions"][PEER.name]
    assert {family.read_from for family in FAMILIES if family not in (PEER, GOSSIP)} == {1}


@every_release
def test_no_type_has_changed_without_a_new_version(release: str) -> None:
    assert changes(release, FORMATS) == []


@every_release
def test_no_format_is_gone(release: str) -> None:
    names = {each.name for each in FORMATS}
    assert [name for name in samples_of(release) if name not in names | {"versions"}] == []


def defined(kind: type) -> Iterator[type]:
    """The subclasses that the product defines."""
    for each in kind.__subclasses__():
        if each.__module__.startswith("cluster.") and not each.__module__.startswith("cluster.v1"):
            yield each
        yield from defined(each)


def test_every_type_belongs_to_a_format_or_is_internal() -> None:
    for module in pkgutil.walk_packages(cluster.__path__, "cluster."):
        if not module.name.startswith(("cluster.v1", "cluster.__main__", "cluster.tools.projects.templates")):
            importlib.import_module(module.name)
    names = Descriptions({})
    for each in FORMATS:
        each.described(names)
    encoded = {*names.classes.values(), *map(at, ENUMERATIONS)}
    others = {*defined(msgspec.Struct), *defined(enum.IntEnum), *defined(enum.IntFlag)} - encoded
    unused = set(INTERNAL)
    unknown = []
    for name in sorted(f"{each.__module__}:{each.__name__}" for each in others):
        reasons = {reason for reason in INTERNAL if name == reason or name.startswith((f"{reason}.", f"{reason}:"))}
        unused -= reasons
        if not reasons:
            unknown.append(name)
    assert unknown == [], "add a format, or say in INTERNAL why it is none"
    assert unused == set(), "nothing needs these reasons any more"


# -- samples -----------------------------------------------------------------------------------------------------------------


def extends(new: Any, old: Any) -> bool:
    """Whether `new` is `old` with further elements at the end of arrays, or further members of objects."""
    if isinstance(new, list) and isinstance(old, list):
        return len(new) >= len(old) and all(map(extends, new, old))
    if isinstance(new, dict) and isinstance(old, dict):
        return all(key in new and extends(new[key], value) for key, value in old.items())
    return type(new) is type(old) and bool(new == old)


def plain(each: Format, data: bytes) -> Any:
    """What is encoded, without types."""
    if each.given:
        return data
    return (msgspec.json if each.json else msgspec.msgpack).decode(data[each.prefix :])


def check(each: Format, samples: Sequence[Mapping[str, Any]], names: Descriptions) -> None:
    """The samples are read as the values that they were made from, and these are written as the same bytes, or longer ones."""
    for sample in samples:
        data = bytes_of(sample)
        value = each.read(data)
        assert shown(value, names) == sample["value"]
        written = each.write(value)
        new, old = plain(each, written), plain(each, data)
        assert written == data if new == old else extends(new, old)


@every_release
@pytest.mark.parametrize("each", FORMATS, ids=lambda each: each.name)
def test_samples_are_read_and_written_as_by_a_release(each: Format, release: str) -> None:
    recorded = samples_of(release)
    if is_added(release, each.name):
        assert each.name not in recorded
    else:
        check(each, recorded[each.name], Descriptions(RENAMED.get(release, {}), functools.partial(is_added, release)))


@pytest.fixture(scope="module")
def next_release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The samples that today's code would leave if it were released."""
    folder = tmp_path_factory.mktemp("samples") / "next"
    record(folder)
    return folder


@pytest.mark.slow
def test_the_next_release_can_be_recorded(next_release: Path) -> None:
    recorded = json.loads((next_release / "samples.json").read_text())
    for each in FORMATS:
        check(each, recorded[each.name], Descriptions({}))


# -- what is stored ----------------------------------------------------------------------------------------------------------


def opened(simulation: Any, stored: Sequence[Sequence[str]]) -> Any:
    """The simulation, after its node has started with the store of another one."""
    engine, batch = MemoryEngine(), Batch()
    for family, key, value in stored:
        batch.put(Family(family), bytes.fromhex(key), bytes.fromhex(value))
    engine.write(batch)
    engine.sync()
    simulation.node._engine = engine
    simulation.restart()
    return simulation


@every_release
def test_a_node_continues_with_the_store_of_a_release(release: str) -> None:
    recorded = json.loads((SAMPLES / release / "store.json").read_text())
    simulation = opened(Showcase.simulate(by=OWNER, key=DOCUMENT.key, seed=6), recorded["stored"])
    visitor = simulation.visitor(OWNER)
    assert visitor.view() == recorded["view"]
    assert simulation.node.document(DOCUMENT).record().hex() == recorded["record"]
    simulation.advance(timedelta(hours=2))
    assert visitor.view()["rung"] == [1, 2]
    simulation.visitor("expert@acme").asks()[0].answer("it holds tea")
    assert visitor.view()["answers"] == [*recorded["view"]["answers"], "it holds tea"]
    assert simulation.replay().chain == "verified"


@pytest.mark.parametrize("release", [*(each for each in RELEASES if each not in WITHOUT_FLOWS), "next"])
def test_flows_resume_where_a_release_left_them(release: str, next_release: Path) -> None:
    recorded = json.loads(((next_release if release == "next" else SAMPLES / release) / "flows.json").read_text())
    simulation = opened(Voyage.simulate(by="other@acme", seed=6), recorded["stored"])
    (course,) = simulation.visitor("pilot@acme").asks()
    course.answer("north")
    simulation.visitor("bob@acme").go_on()
    simulation.advance(timedelta(hours=3))
    assert simulation.state["log"] == {
        "carry": "True True True False",
        "call": "2",
        "gather": "[1, 3600]",
        "race": f"1 north {OWNER}",
        "fail": "12",
        "anchor": "cancelled",
    }
    assert simulation.flows() == []
    verdict = simulation.replay()
    assert (verdict.differences, verdict.chain) == ([], "verified")


@every_release
def test_the_history_of_a_release_has_the_same_results(release: str) -> None:
    verdict = replay(json.loads((SAMPLES / release / "history.json").read_text()))
    assert (verdict.differences, verdict.chain, verdict.commands > 15) == ([], "verified", True)


@every_release
def test_files_of_a_release_are_read_and_written(release: str, tmp_path: Path) -> None:
    folder = SAMPLES / release
    identity = load_directory_identity(folder)
    assert identity is not None
    assert (identity.cluster_id, identity.node_id, identity.boot_generation) == (bytes(range(16)), NodeId("n1"), 3)
    began = load_cluster_file(folder)
    assert began is not None
    assert (began.shard_count, began.replication_factor, [each.node_id for each in began.peers]) == (
        16,
        3,
        ["n1", "n2", "n3", "n4"],
    )
    shutil.copy(folder / "cluster.json", tmp_path)
    (node,) = LocalCluster.open(tmp_path).nodes
    assert (node.node_id, node.client_port, node.http_port, node.joined) == ("n2", 7401, 7404, True)
    written = tmp_path / "written"
    written.mkdir()
    write_files(written)
    store_cluster_file(written, began)
    for name in ("IDENTITY", "CLUSTER", "cluster.json"):
        assert extends(json.loads((written / name).read_text()), json.loads((folder / name).read_text())), name


# -- the public protocol -----------------------------------------------------------------------------------------------------


@every_release
def test_the_public_protocol_has_only_additions(release: str) -> None:
    today = set(public_protocol())
    assert [line for line in (SAMPLES / release / "proto.txt").read_text().splitlines() if line not in today] == []


# -- the page ----------------------------------------------------------------------------------------------------------------


def test_the_page_has_the_current_versions() -> None:
    rows = re.findall(r"^\| (\w+) \| (\d+) \| (\d+) \|", PAGE.read_text(), re.MULTILINE)
    assert rows == [(family.name, str(family.read_from), str(family.written)) for family in FAMILIES]


# -- planted changes ---------------------------------------------------------------------------------------------------------


def struct(name: str, fields: Sequence[Any], tag: int | None = None) -> type:
    return msgspec.defstruct(name, fields, array_like=True, tag=tag, frozen=True)


def planted(kind: Any) -> list[str]:
    """What is noticed when the raft frames carry this instead."""
    changed = Format("raft frames", PEER, list[kind], bytes, bytes)
    return [change for change in changes(PEERS[0], [changed]) if "format raft frames" not in change]


ABSENT = [("shard", int), ("replica", int)]


@pytest.mark.parametrize(
    ("kind", "noticed"),
    [
        (struct("AbsentItem", ABSENT, 13), []),
        (struct("AbsentItem", ABSENT[::-1], 13), ["replica: int"]),
        (struct("AbsentItem", [("shard", int), ("more", int, 0), ("replica", int, 0)], 13), ["more: int, may be missing"]),
        (struct("AbsentItem", [*ABSENT, ("more", int, 0)], 13), ["more: int, may be missing"]),
        (struct("AbsentItem", ABSENT[:1], 13), ["- replica: int"]),
        (struct("AbsentItem", [("shard", int), ("replica", str)], 13), ["replica: str"]),
        (struct("AbsentItem", [("shard", int), ("replica", int | None)], 13), ["replica: int | none"]),
        (struct("AbsentItem", ABSENT, 12), ["array, tag 12"]),
    ],
)
def test_a_changed_field_or_tag_is_noticed(kind: type, noticed: Mapping[str, str]) -> None:
    found = "\n".join(planted(kind))
    assert bool(found) == bool(noticed)
    assert all(each in found for each in noticed)


def gained(answer: Any, known: frozenset[str], path: tuple[str, ...] = ()) -> Iterator[str]:
    """The fields of an answer that a release does not know, with those that lead there. known: its fields."""
    for field in answer.fields:
        if f"{answer.full_name}.{field.name}" not in known:
            yield ".".join([*path, field.name])
        elif field.message_type is not None and len(path) < 8:  # messages may hold each other
            yield from gained(field.message_type, known, (*path, field.name))


@pytest.mark.parametrize("release", PEERS)
def test_answers_to_nodes_of_a_release_lack_what_their_gateways_would_refuse(release: str) -> None:
    """A call that names a node is passed on to it, and its answer goes through the gateway that was asked."""
    lines = (SAMPLES / release / "proto.txt").read_text().splitlines()
    known = frozenset(line.partition(" = ")[0] for line in lines)
    methods = {line.partition("(")[0].rpartition(".")[2] for line in lines if ".AdminService." in line}
    service = admin_pb2.DESCRIPTOR.services_by_name["AdminService"]
    answers = {method.name: sorted(gained(method.output_type, known)) for method in service.methods if method.name in methods}
    left_out = {
        method: sorted(path for path, since in fields.items() if since > ANSWERS_OF[release])
        for method, fields in ADDED.items()
    }
    assert {method: paths for method, paths in answers.items() if paths} == left_out, "list new fields in node_calls.ADDED"
