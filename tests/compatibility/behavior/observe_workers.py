"""The program that loads workers with one release and its npm package. It reads projects from stdin, and prints JSON."""

import asyncio
import json
import sys
from pathlib import Path

import cluster
from cluster.foundation.command_errors import WrongUsage
from cluster.tools.projects.node_workers import NodeWorkers
from cluster.tools.projects.npm_package import NAME, write_package


def load(folder, files):
    """The first line of the error with which a worker stops."""
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text, encoding="utf-8")
    workers = NodeWorkers(folder / "workers.ts", [], 1, access=sys.exit, loaded=sys.exit, report=sys.exit)
    try:
        asyncio.run(workers.run(asyncio.Event()))
    except WrongUsage as error:
        return str(error).splitlines()[0]
    raise AssertionError("every generated worker throws")


def main(code):
    assert Path(cluster.__file__).parents[1] == Path(code), "the code of the requested release must run"
    write_package(Path("node_modules", NAME))
    print(json.dumps({seed: load(Path(seed), files) for seed, files in json.load(sys.stdin).items()}))


if __name__ == "__main__":
    main(*sys.argv[1:])
