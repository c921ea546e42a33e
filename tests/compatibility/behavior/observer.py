"""The program that runs scenarios on one release. It reads them from stdin, and prints their observations as JSON."""

import hashlib
import json
import sys
from pathlib import Path

import cluster
from tests.compatibility.behavior.observe_calls import observe_calls
from tests.compatibility.behavior.observe_project import moot, observe_project
from tests.compatibility.behavior.observe_service import observe_service
from tests.compatibility.behavior.scenario import Scenario

TEXT_LENGTH_MAX = 2_000


def flatten(value, path=""):
    """Yield the path and JSON text of each value in nested dictionaries. A hash replaces the end of a long text."""
    if isinstance(value, dict):
        for key, member in value.items():
            yield from flatten(member, f"{path}/{key}")
    else:
        text = json.dumps(value, sort_keys=True)
        yield path, text if len(text) <= TEXT_LENGTH_MAX else f"{text[:100]}... {hashlib.sha256(text.encode()).hexdigest()}"


def observe(scenario, http_port):
    folder = Path(scenario.name).resolve()
    for name, text in scenario.files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text, encoding="utf-8")
    if scenario.kind == "project":
        steps = observe_project(scenario, folder, http_port)
    elif scenario.kind == "service":
        steps = observe_service(scenario, folder)
    else:
        steps = observe_calls(scenario, folder)
    return [dict(flatten(step)) for step in steps]


def main(code, http_port):
    assert Path(cluster.__file__).parents[1] == Path(code), "the code of the requested release must run"
    status = moot("status", "--wait-healthy", "--timeout", "60")
    assert "error" not in status, status

    scenarios = [Scenario(*values) for values in json.load(sys.stdin)]
    print(json.dumps({scenario.name: observe(scenario, int(http_port)) for scenario in scenarios}))


if __name__ == "__main__":
    main(*sys.argv[1:])
