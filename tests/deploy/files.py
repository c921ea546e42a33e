"""Helpers that read the files in deploy/, and check the commands in them."""

from __future__ import annotations

import configparser
import re
from copy import deepcopy
from functools import cache
from pathlib import Path
from typing import Any

import yaml
from typer.main import get_command

ROOT = Path(__file__).parents[2]
DEPLOY = ROOT / "deploy"


class Unit(configparser.RawConfigParser):
    """A systemd unit: like an INI file, but keys are case-sensitive and may repeat; the values of one are joined by lines."""

    def optionxform(self, optionstr: str) -> str:
        return optionstr


def unit(name: str = "moot@.service") -> Unit:
    parsed = Unit(strict=False, delimiters=("=",), comment_prefixes=("#",))
    parsed.read(DEPLOY / name)
    return parsed


def instructions(name: str) -> list[str]:
    """Arguments of every such instruction of the Dockerfile, continuation lines joined."""
    text = (DEPLOY / "Dockerfile").read_text().replace("\\\n", " ")
    return [match.strip() for match in re.findall(rf"^{name}\s+(.*)$", text, flags=re.MULTILINE)]


@cache
def objects() -> list[dict[str, Any]]:
    return list(yaml.safe_load_all((DEPLOY / "kubernetes.yaml").read_text()))


def manifest(kind: str, name: str = "moot") -> dict[str, Any]:
    """An object of the Kubernetes manifest."""
    (found,) = [each for each in objects() if (each["kind"], each["metadata"]["name"]) == (kind, name)]
    return deepcopy(found)


def pod() -> dict[str, Any]:
    """What a pod of the StatefulSet is made of."""
    return dict(manifest("StatefulSet")["spec"]["template"]["spec"])


def environment_of_pod(
    name: str, *, uid: str = "5f0c", zone: str = "", region: str = "", machine: str = "machine-7.internal"
) -> dict[str, str]:
    """The environment of a pod to which Kubernetes gives this name. A label that the pod lacks is empty."""
    (container,) = pod()["containers"]
    fields = {
        "metadata.name": name,
        "metadata.namespace": "shop",
        "metadata.uid": uid,
        "metadata.labels['topology.kubernetes.io/zone']": zone,
        "metadata.labels['topology.kubernetes.io/region']": region,
        "spec.nodeName": machine,
    }
    environment: dict[str, str] = {}
    for each in container["env"]:
        value = each.get("value") or fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
        environment[each["name"]] = re.sub(r"\$\((\w+)\)", lambda found: environment[found[1]], value)
    return environment


def command_exists(arguments: list[str]) -> bool:
    """Whether `moot ARGUMENTS` names a command of the real command line and every option it is given."""
    from cluster.cli.app import app

    command: Any = get_command(app)
    rest = list(arguments)
    while rest and hasattr(command, "commands") and rest[0] in command.commands:
        command = command.commands[rest.pop(0)]
    options = {name for parameter in command.params for name in parameter.opts}
    return not hasattr(command, "commands") and {part for part in rest if part.startswith("--")} <= options
