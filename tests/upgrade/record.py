"""A script that records the data that a release writes, so that tests can check that later releases read it.

    python -m tests.upgrade.record          once, with the commit that is released

| file in samples/RELEASE/ | contents |
|---|---|
| `types.txt` | every type that is encoded, with its fields |
| `samples.json` | for each format, values and their bytes |
| `store.json` | everything in the store of a node after some commands on a document, and what the document is then |
| `history.json` | the history of that document, as `moot doc log --export` writes it |
| `flows.json` | from 0.3 on: the store of a node with a document whose flows wait |
| `proto.txt` | the fields and methods of the public protocol |
| `typed.txt` | from 0.7 on: the typed gRPC service of a class with every type |
| `IDENTITY`, `CLUSTER`, `cluster.json` | files beside the store, and of `moot up` |

The same release always records the same bytes.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import json
import sys
from collections.abc import Iterator, Mapping, Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any, Final

import cluster
from cluster.errors import HandlerFailed
from cluster.ids import DocumentId, NodeId
from tests.upgrade.formats import ENUMERATIONS, Format, formats
from tests.upgrade.old_names import at
from tests.upgrade.schema import Descriptions, Hidden, nothing_hidden, shown
from tests.upgrade.showcase import Showcase

InitialNode = at("cluster.foundation.config:InitialNode")
Kind, Operation = at("cluster.foundation.session.operations:Kind"), at("cluster.foundation.session.operations:Operation")

SAMPLES: Final = Path(__file__).parent / "samples"
WITHOUT_FLOWS: Final = ("0.1.0", "0.2.0")
WITHOUT_TYPED_GRPC: Final = (*WITHOUT_FLOWS, "0.3.0", "0.4.0", "0.5.0", "0.6.0")
WITHOUT_LOCKERS: Final = ("0.7.0", "0.8.0")
OWNER: Final = "ann@acme"
DOCUMENT: Final = DocumentId("simulated", "vitrine")
Showcase._moot_space = DOCUMENT.space  # where 0.1.0 simulated documents


# -- types -------------------------------------------------------------------------------------------------------------------


def described(known: Sequence[Format], renamed: Mapping[str, str], hidden: Hidden = nothing_hidden) -> dict[str, list[str]]:
    """The lines about each format, and about each type in it."""
    names = Descriptions(renamed, hidden)
    lines = {f"format {each.name}": [each.family.name, each.described(names)] for each in known if not hidden(each.name)}
    for place in ENUMERATIONS:
        names.enum(at(place))
    constants = vars(at("cluster.shard.storage.keys"))
    keys = [name for name in constants if name.startswith(("SHARD_", "META_")) and not hidden(name)]
    stored = [f"{name} = {constants[name]!r}" for name in keys]
    return {**lines, **dict(sorted(names.types.items())), "keys of the store": stored}


def paragraphs(lines: Mapping[str, Sequence[str]]) -> str:
    return "\n".join("\n    ".join((title, *rest)) + "\n" for title, rest in lines.items())


def read_paragraphs(text: str) -> dict[str, list[str]]:
    parts = [part.splitlines() for part in text.strip().split("\n\n")]
    return {title: [line.strip() for line in rest] for title, *rest in parts}


# -- the public protocol -----------------------------------------------------------------------------------------------------


def public_protocol() -> Iterator[str]:
    """One line for each field, value and method. A later release may have more lines."""
    for name in ("admin_pb2", "documents_pb2"):
        file = importlib.import_module(f"cluster.v1.{name}").DESCRIPTOR
        for service in file.services_by_name.values():
            for method in service.methods:
                streams = f"{method.client_streaming:d}{method.server_streaming:d}"
                yield f"{service.full_name}.{method.name}({method.input_type.name}) {method.output_type.name} {streams}"
        enums = list(file.enum_types_by_name.values())
        messages = list(file.message_types_by_name.values())
        for message in messages:
            messages += message.nested_types  # also those of nested ones: the list grows while it is read
            enums += message.enum_types
            for field in message.fields:
                kind = (field.message_type or field.enum_type or field).full_name if field.type in (11, 14) else str(field.type)
                many = " repeated" if field.is_repeated else ""
                yield f"{message.full_name}.{field.name} = {field.number}: {kind}{many}"
        for enum in enums:
            yield from (f"{enum.full_name}.{value.name} = {value.number}" for value in enum.values)


# -- a store -----------------------------------------------------------------------------------------------------------------


def used_document() -> Any:
    """A simulated node that has run every kind of command on one document."""
    simulation = Showcase.simulate(by=OWNER, key=DOCUMENT.key, seed=5)
    ann, bob, expert = (simulation.visitor(who) for who in (OWNER, "bob@acme", "expert@acme"))
    ann.show(name="vase", number=100)
    bob.show(name="cup", number=3)
    ann.remind(number=1, after_ms=1_000)
    ann.remind(number=2, after_ms=3_600_000)
    ann.wonder(about="the vase")
    ann.wonder(about="the cup")
    expert.asks()[0].answer("it is old")
    _show_together(simulation.node)
    bob.http.post("/notes/4?page=2", body=b"a note", media_type="text/plain", headers={"prefer": "return=minimal"})
    bob.watch()
    bob.drop()
    ann.watch()
    simulation.advance(timedelta(seconds=10))
    simulation.repair([{"op": "replace", "path": "/count", "value": 7}], reason="a test")
    simulation.restart()
    return simulation


def _show_together(node: Any) -> None:
    """Three commands in one entry."""
    stream = node.open_stream(lambda events: None)
    shown = [
        Operation(
            number,
            Kind.SEND,
            DOCUMENT.space,
            DOCUMENT.key,
            f"guest-{number}@acme",
            "show",
            b'{"name":"spoon","number":%d}' % number,
        )
        for number in (1, 2, 3)
    ]
    node.submit(stream, shown, [])
    node.run()
    node.close_stream(stream)


def waiting_flows() -> Any:
    """A simulated node with flows that wait. Some have a part of their results, and one has kept an answer that failed."""
    from tests.upgrade.voyage import Voyage  # releases without flows cannot import it

    simulation = Voyage.simulate(by=OWNER, seed=5)
    (depth,) = [ask for ask in simulation.visitor("pilot@acme").asks() if ask.request == "depth"]
    with contextlib.suppress(HandlerFailed):
        depth.answer(12)
    simulation.advance(timedelta(seconds=10))
    simulation.restart()
    return simulation


def stored(engine: Any) -> list[list[str]]:
    """Everything in an engine."""
    end = b"\xff" * 64
    families = at("cluster.shard.storage.engine:Family")
    return [[family.value, key.hex(), value.hex()] for family in families for key, value in engine.scan(family, b"", end)]


# -- files -------------------------------------------------------------------------------------------------------------------


def write_files(folder: Path) -> None:
    """IDENTITY, CLUSTER and cluster.json."""
    cluster_id, directory = bytes(range(16)), bytes(range(16, 32))
    identity = at("cluster.node.membership.data_directory:DirectoryIdentity")(cluster_id, NodeId("n1"), directory, 3)
    at("cluster.node.membership.data_directory:_store_directory_identity")(folder, identity)
    nodes = tuple(InitialNode(NodeId(f"n{n}"), f"10.0.0.{n}", 7400 + n, 7500 + n, 7600 + n) for n in (1, 2, 3, 4))
    began = at("cluster.node.membership.cluster_file:ClusterFile")(cluster_id, nodes[:3], 16, 3, nodes)
    at("cluster.node.membership.cluster_file:store_cluster_file")(folder, began)
    node = at("cluster.tools.local.local_cluster:LocalNode")(2, "n2", 7401, 7402, 7403, 99, 1.5, 7404, True)
    registry = at("cluster.tools.local.local_cluster:_Registry")(
        at("cluster.tools.local.local_cluster:REGISTRY_FORMAT"), 16, {"lease_reads": "on"}, [node], 5
    )
    at("cluster.tools.local.local_cluster:LocalCluster")(folder, registry)._save()


# -- recording ---------------------------------------------------------------------------------------------------------------


def record(folder: Path) -> None:
    """Write all files of the release that runs."""
    folder.mkdir(parents=True)
    known = formats()
    (folder / "types.txt").write_text(paragraphs(described(known, {})))
    names = Descriptions({})
    samples = {
        each.name: [{"value": shown(value, names), **_bytes(each, each.write(value))} for value in each.values()]
        for each in known
    }
    versions = {each.family.name: each.family.written for each in known}
    (folder / "samples.json").write_text(_readable({"versions": versions, **samples}))
    simulation = used_document()
    document = {
        "view": simulation.visitor(OWNER).view(),
        "record": simulation.node.document(DOCUMENT).record().hex(),
        "stored": stored(simulation.node._engine),
    }
    (folder / "store.json").write_text(_readable(document))
    (folder / "history.json").write_text(json.dumps(simulation.history(), indent=1) + "\n")
    if cluster.__version__ not in WITHOUT_FLOWS:
        (folder / "flows.json").write_text(_readable({"stored": stored(waiting_flows().node._engine)}))
    (folder / "proto.txt").write_text("\n".join(public_protocol()) + "\n")
    if cluster.__version__.removesuffix(".dev0") not in WITHOUT_TYPED_GRPC:  # 0.3.0 to 0.5.0 have that suffix
        from tests.upgrade.typed_mapping import mapping  # earlier releases cannot import it

        lines = mapping(with_lockers=cluster.__version__ not in WITHOUT_LOCKERS)
        (folder / "typed.txt").write_text("\n".join(lines) + "\n")
    write_files(folder)


def _bytes(format: Format, data: bytes) -> dict[str, str]:
    return {"text": data.decode()} if format.json or format.kind is str else {"bytes": data.hex()}


@functools.cache
def samples_of(release: str) -> dict[str, Any]:
    """The recorded samples of a release by format, and under `versions` the version of each family of formats."""
    found: dict[str, Any] = json.loads((SAMPLES / release / "samples.json").read_text())
    return found


def bytes_of(sample: Mapping[str, Any]) -> bytes:
    """The bytes of a recorded sample."""
    return sample["text"].encode() if "text" in sample else bytes.fromhex(sample["bytes"])


def _readable(contents: Mapping[str, Any]) -> str:
    """JSON with one line for each sample, or for each part of it, so that reviews show which one changed."""
    parts = []
    for name, value in contents.items():
        if isinstance(value, list):
            lines = ",\n".join(
                "  {" + ",\n   ".join(f"{json.dumps(key)}: {json.dumps(part)}" for key, part in row.items()) + "}"
                if isinstance(row, dict)
                else f"  {json.dumps(row)}"
                for row in value
            )
            parts.append(f" {json.dumps(name)}: [\n{lines}\n ]")
        else:
            parts.append(f" {json.dumps(name)}: {json.dumps(value)}")
    return "{\n" + ",\n".join(parts) + "\n}\n"


def main(arguments: Sequence[str]) -> str:
    """Returns why nothing was recorded; empty if it was. arguments: another folder for the files."""
    folder = Path(arguments[0]) if arguments else SAMPLES / cluster.__version__
    if folder.exists():
        return (
            f"{folder} exists: samples of a release never change. Raise the version in cluster/__init__.py before you release."
        )
    record(folder)
    print(f"{folder} has what release {cluster.__version__} writes: commit it")
    return ""


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]) or 0)
