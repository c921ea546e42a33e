"""Tests that the CLI, gRPC and metrics references are up to date and complete."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster.cli import metrics_page
from cluster.cli.app import COMMANDS
from cluster.cli.lazy import Group
from cluster.cli.markdown import inline
from cluster.node.telemetry.labelled_metrics import LABELLED
from cluster.node.telemetry.metrics import COUNTERS, GAUGES
from cluster.node.telemetry.prometheus import HISTOGRAMS
from cluster.v1 import admin_pb2, documents_pb2
from docs.generators import commands as commands_page
from proto import reference

ROOT = Path(__file__).parents[2]
CLI = (ROOT / "docs" / "cli.md").read_text()
GRPC = (ROOT / "docs" / "grpc-reference.md").read_text()
METRICS = (ROOT / "docs" / "metrics-reference.md").read_text()


def test_cli_reference_is_up_to_date() -> None:
    assert commands_page.page() == CLI, "run `make pages`"


def command_names(path: str, declared: Any) -> Iterator[str]:
    yield path
    if isinstance(declared, Group):
        yield from (f"{path} {command}" for commands in declared.modules.values() for command in commands.split())
        for name, group in declared.groups.items():
            yield from command_names(f"{path} {name}", group)


def test_cli_reference_has_every_command() -> None:
    expected = {each for name, declared in COMMANDS.items() for each in command_names(f"moot {name}", declared)}
    assert set(re.findall(r"^#+ (moot .+)$", CLI, flags=re.MULTILINE)) == expected


def test_grpc_reference_is_up_to_date() -> None:
    assert reference.page() == GRPC, "run `make pages`"


def test_grpc_reference_has_every_method_and_field() -> None:
    sections = dict(re.findall(r"^#+ (\w+)\n(.*?)(?=^#|\Z)", GRPC, flags=re.MULTILINE | re.DOTALL))
    for file in (documents_pb2.DESCRIPTOR, admin_pb2.DESCRIPTOR):
        members = {name: service.methods for name, service in file.services_by_name.items()}
        members |= {name: message.fields for name, message in file.message_types_by_name.items()}
        members |= {name: enum.values for name, enum in file.enum_types_by_name.items()}
        for name, declared in members.items():
            assert re.findall(r"^\| `(\w+)`", sections[name], flags=re.MULTILINE) == [each.name for each in declared]


def test_metrics_reference_is_up_to_date() -> None:
    assert metrics_page.page() == METRICS, "run `make pages`"


def test_metrics_reference_has_every_metric() -> None:
    assert re.findall(r"^\| `(moot_\w+)`", METRICS, flags=re.MULTILINE) == [*GAUGES, *COUNTERS, *HISTOGRAMS, *LABELLED]


def test_make_pages_regenerates_every_generated_page() -> None:
    sources = [path.read_text() for folder in ("cluster", "proto") for path in (ROOT / folder).rglob("*.py")]
    generators = {found for text in sources for found in re.findall(r"python -m ([\w.]+) > (docs/\S+\.md)", text)}
    assert ("proto.reference", "docs/grpc-reference.md") in generators
    assert generators <= set(re.findall(r"call generate,(.+),(.+)\)", (ROOT / "Makefile").read_text()))


def test_plain_text_is_not_read_as_markup() -> None:
    text = "[a-z]* of <key>,\n  __init__ or `a[*]` with --dry-run, page_size"
    assert inline(text) == r"\[a-z\]\* of &lt;key>, \_\_init\_\_ or `a[*]` with `--dry-run`, page_size"
