"""Prints the part of the public surface that only a running cluster shows: the keys of `--json` output, and HTTP routes.

`surface.probe` runs this module with today's code, or with that of the release to record. A command or route that fails is left
out; if the last release had it, the comparison reports it as removed. The rows of the tables are the subjects of the recorded
surface, so add rows for new commands and routes, but do not edit existing ones.
"""

from __future__ import annotations

import hmac
import http.client
import json
import os
import re
import shlex
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final, NoReturn
from urllib.parse import urlsplit

from cluster.cli import app
from tests.compatibility.surface_declared import cli, exports

RETRIES: Final = 60
"""How often, in total, to repeat commands whose output lacks expected keys: a cluster reports some things with a delay."""
SAMPLING: Final = ("status", "top", "shards why")
"""Commands that list recent or transient activity. If such a list is empty, the keys of its items are not compared."""
SECRET: Final = "a-secret-of-this-test"
NOTES: Final = """
from datetime import timedelta

from moot import Aggregate, Blob, Command, Document, Maybe, Principal, Record, Tally, anyone, field, measure, on, read


class Total(Record):
    count: int = field.public(0)


class Notes(Document, version=1):
    gate = anyone

    count: int = field.public(0)
    likes: Tally = field.public(add=anyone)
    picture: Blob | None = field.public(None)

    @on.message
    def note(self, ctx: Command, text: str = "") -> int:
        self.count += 1
        self.picture = Blob(b"picture", "text/plain")
        return self.count

    @on.message
    def fail(self, ctx: Command) -> int:
        return self.count // 0

    @on.message
    def wonder(self, ctx: Command) -> str:
        return ctx.ask(Principal("ann", "acme"), "why", then=self.learn, within=timedelta(days=1))

    @on.answer
    def learn(self, ctx: Command, answer: Maybe[str]) -> None:
        self.count += 1

    @on.http("/notes")
    def post(self, ctx: Command) -> str:
        return "noted"

    @read.http("/count")
    def get(self) -> str:
        return str(self.count)

    @on.delete
    def remove(self, ctx: Command) -> bool:
        return True

    @on.webhook("orders")
    def ordered(self, ctx: Command) -> None:
        self.count += 1

    @read.export
    def total(self) -> Total:
        return Total(self.count)


class Totals(Aggregate, source=Notes.total):
    gate = anyone

    notes = measure.sum("count")
    by_count = measure.index("count")
"""
TEAMS: Final = """
from datetime import timedelta

from moot import Command, Document, Identity, anyone, field, on


class Teams(Document):
    gate = anyone

    members: int = field.public(0)

    @on.identify
    def join(self, ctx: Command, user: Identity) -> None:
        self.members += 1
        ctx.after(timedelta(0), self.fail)

    @on.alarm
    def fail(self, ctx: Command) -> None:
        self.members //= 0
"""

PLAIN: Final = """
    status --wait-healthy --timeout 60
    space deploy notes notes.py
    space deploy notes second/notes.py --check
    space deploy notes second/notes.py
    space rollback notes
    doc create notes/a --as ann@acme
    doc send notes/a note --as ann@acme
    doc send notes/a wonder --as ann@acme
  ! doc send notes/a fail --as ann@acme
    doc read notes/a --as ann@acme
    doc watch notes/a --count 1 --as ann@acme
    doc blob notes/a {blob} --output picture.txt --as ann@acme
    doc list notes --as ann@acme
    doc inspect notes/a
    doc log notes/a
    doc log notes/a --export a.log
    doc replay a.log
    doc show notes/a --at 2
    doc diff notes/a --from 1
    doc why notes/a /count
    doc audit notes/a --who ben@acme --secret 2 --payload '{{"text":"other"}}'
    doc links notes/a
    doc flows notes/a
    doc answer notes/a '"because"' --as ann@acme
    doc fork notes/a --to notes/b --as ann@acme
    doc send notes/a wonder --as ann@acme
    doc divergences
    doc repair notes/b --patch patch.json --reason test --dry-run --as ann@acme
    doc erase notes/b --reason test --history --as ann@acme
    doc delete notes/b --as ann@acme
    space restore notes --at {now} --reason test --as ann@acme
    space list
    space show notes
    space errors notes
    space retry notes
    space schema notes
    space explain version
    space usage notes
    space settings notes
    space fund notes --unlimited --reason test
    space aggregate notes Totals --as ann@acme
    space find notes Totals.by_count --as ann@acme
    space feed notes Totals --count 1 --as ann@acme
    space export notes notes.export
    space deploy copy notes.py
    space import copy notes.export --as ann@acme
    space delete copy --yes
    status
    top --once
    nodes
    nodes --why n1
    where notes/a
    shards list
    shards show 1
    shards why 1
    shards time
    shards retired list
    shards freeze 1
    shards thaw 1
    shards split 1 --dry-run
    shards transfer 1
    node maintenance n3 --dry-run
  ! node decommission n3 --status
    node drain n3
    node drain n3 --undo
    node finish-upgrade
    space deploy teams teams.py
    doc create teams/a --as ann@acme
    doc identify teams/a --email ann@example.com --group leads --as ann@acme
    shards replicate 3
    nodes --round-trips
    doc failures teams
  ! doc failures teams/a --repeat
    doc failures teams/a --dismiss
    support bundle support.zip
    config show --node-id n1 --data-dir data
    node init --node-id n9 --data-dir created
    new project
    deploy project --check
    deploy project
    deploy plans-1
    deploy plans-2
    rollback plans-2
    npm-package client
    dev notes.py --check
    cut n3
    heal
    kill 3
    restart 3
    pause 3
"""
"""The commands that run in a plain cluster, in order. One that is marked with `!` is meant to fail."""
SECURE: Final = """
    status --wait-healthy --timeout 30
    authority add staff --cluster
    access grant ann@staff operator --reason test
    access list
    access changes
    access revoke ann@staff operator --reason test
    token create ann@staff --ttl 1h
    token revoke ann@staff --reason test
    authority remove staff --reason test
    node invite
    secrets status --config .moot/node-1/moot.toml
    secrets rotate --reason test
    context add first --address {address}
    context use first
    context list
    context remove first
"""
"""The commands that run in a secure cluster, in order. No row may equal one of PLAIN, because their keys can differ."""

ROUTES: Final = """
    GET /-/live
    GET /-/ready
    GET /-/login
    GET /-/session
    GET /-/moot.js
    GET /-/moot.d.ts
    GET /-/files.js
    GET /-/login.js
    GET /-/offline.js
    GET /-/service_worker.js
    GET /favicon.ico
    GET /notes/a/count
    HEAD /notes/a/count
    POST /notes/a/notes
    OPTIONS /notes/a/notes
    GET /notes/a/-blob/{blob}
    GET /notes/a/-watch
    POST /notes/a/-add/likes
    GET /notes/a/-aggregate/Totals
    GET /notes/a/-aggregate/Totals/by_count
    POST /notes/a/-upload
    POST /notes/a/-webhook/orders
    POST /notes/a/-token
"""
"""The requests to the plain cluster."""
HEADERS: Final = {
    "/-/session": {
        "connection": "upgrade",
        "upgrade": "websocket",
        "sec-websocket-version": "13",
        "sec-websocket-key": "A" * 22 + "==",
        "sec-websocket-protocol": "moot.v1",
    },
    "/notes/a/notes": {"webhook-request-origin": "example.com"},
    "/notes/a/-webhook/orders": {
        "x-github-delivery": "1",
        "x-hub-signature-256": "sha256=" + hmac.new(SECRET.encode(), b"{}", "sha256").hexdigest(),
    },
}


def moot(command: str) -> tuple[int, list[Any]]:
    """Run `moot COMMAND --json` in a fork of this process, which saves the imports. Return its exit code and JSON values."""
    with tempfile.TemporaryFile("w+") as output:
        if (child := os.fork()) == 0:
            os.dup2(output.fileno(), 1)
            sys.argv = ["moot", *shlex.split(command), "--json"]
            _run_and_exit()
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        output.seek(0)
        text, values = output.read().strip(), []
    while text.startswith(("{", "[")):
        value, end = json.JSONDecoder().raw_decode(text)
        text = text[end:].strip()
        values.append(value)
    return code, values


def _run_and_exit() -> NoReturn:
    """Run the command, and end the fork without unwinding the stack that it shares with its parent."""
    code = 1
    try:
        app.main()
    except SystemExit as end:
        code = int(end.code or 0)
    except BaseException:
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        os._exit(code)


def keys(value: Any, path: str = "") -> Iterator[str]:
    """The paths of all keys in a JSON value. Keys that are data, such as node names and numbers, become `*`."""
    if isinstance(value, list):
        for item in value:
            yield from keys(item, f"{path}[]")
    elif isinstance(value, dict):
        for key, item in value.items():
            below = f"{path}.{key if re.fullmatch(r'(?!n[0-9])[A-Za-z_$][A-Za-z_0-9-]{0,47}', key) else '*'}"
            yield below
            yield from keys(item, below)


class Observer:
    """Collects the surface of the clusters that it starts in the current directory."""

    def __init__(self, expected: dict[str, list[str]]) -> None:
        self.expected = expected
        self.surface: dict[str, set[str]] = {}
        self.values = {"address": "", "blob": ""}
        """The values for the placeholders in commands and routes."""
        self.retries = RETRIES

    @contextmanager
    def cluster(self, options: str) -> Iterator[Any]:
        """Run a local cluster, and yield the output of `moot up`."""
        try:
            code, values = moot(f"up --detach {options}")
            assert code == 0, values
            self.surface.setdefault("json moot up", set()).update(keys(values[0]))
            self.values["address"] = values[0]["nodes"][0]["address"]
            yield values[0]
        finally:
            self.run("down")

    def run(self, line: str) -> None:
        """Record the keys that a command prints."""

        def attempt() -> set[str] | None:
            code, values = moot(
                line.removeprefix("! ").format(**self.values, now=datetime.fromtimestamp(time.time(), UTC).isoformat())
            )
            if line.startswith("doc read") and code == 0:
                self.values["blob"] = values[0]["view"]["picture"]["hash"]
            if (code != 0) != line.startswith("!"):
                print(f"moot {line}: exit code {code}, {values}", file=sys.stderr)
                return None
            found = {key for value in values for key in keys(value)}
            if line.startswith(SAMPLING):
                leaves = found - {re.sub(r"(\[\])*\.[^.]*$", "", key) for key in found}
                empty = tuple(f"{leaf}[]" for leaf in leaves)
                found |= {key for key in self.expected.get(f"json moot {line}", ()) if key.startswith(empty)}
            return found

        self._observe(f"json moot {line}", attempt)

    def request(self, url: str, route: str) -> None:
        """Record the status of a route, and the exports if it is a script."""
        method, path = route.format_map(self.values).split()
        headers = {"moot-principal": "ann@acme", "content-type": "application/json", **HEADERS.get(path, {})}

        def attempt() -> set[str] | None:
            with closing(http.client.HTTPConnection(urlsplit(url).netloc, timeout=60)) as connection:
                connection.request(method, path, b"{}" if method == "POST" else None, headers)
                response = connection.getresponse()
                if response.status >= 400:
                    print(f"{route}: status {response.status}", file=sys.stderr)
                    return None
                return {str(response.status), *(exports(response.read().decode()) if path.endswith(".js") else ())}

        self._observe(f"http {route}", attempt)

    def _observe(self, subject: str, attempt: Callable[[], set[str] | None]) -> None:
        while True:
            if (found := attempt()) is not None:
                self.surface.setdefault(subject, set()).update(found)
            complete = subject in self.surface and self.surface[subject] >= set(self.expected.get(subject, ()))
            if complete or subject not in self.expected or not self.retries:
                return
            self.retries -= 1
            time.sleep(0.5)


def lines(table: str) -> list[str]:
    """The rows of a table in this module."""
    return [line.strip() for line in table.strip().splitlines()]


def write_project() -> None:
    """Write the files that the commands use."""
    Path("second").mkdir()
    Path("notes.py").write_text(NOTES)
    Path("teams.py").write_text(TEAMS)
    Path("second/notes.py").write_text(NOTES.replace("version=1", "version=2"))
    for version in (1, 2):
        project = Path(f"plans-{version}")
        project.mkdir()
        (project / "pyproject.toml").write_text('[tool.moot]\ndocument = "plans.py"\n')
        (project / "plans.py").write_text(TEAMS.replace("Teams(Document)", f"Plans(Document, version={version})"))
    Path("patch.json").write_text('[{"op": "replace", "path": "/count", "value": 7}]')
    Path("webhooks.toml").touch(0o600)
    Path("webhooks.toml").write_text(f'[notes.orders]\nscheme = "github"\nsecrets = ["{SECRET}"]\ndocuments = ["a"]\n')


def observe(expected: dict[str, list[str]]) -> dict[str, set[str]]:
    """Run all commands and requests, in the current directory."""
    list(cli())  # imports all commands, before the forks
    write_project()
    observer = Observer(expected)
    with observer.cluster("--shards 1 --webhook-secrets webhooks.toml") as started:
        for line in lines(PLAIN):
            observer.run(line)
            if line == "status":
                for route in lines(ROUTES):
                    observer.request(started["nodes"][0]["http"], route)
    os.mkdir("secure")
    os.chdir("secure")
    with observer.cluster("--nodes 1 --secure"):
        for line in lines(SECURE):
            observer.run(line)
    return observer.surface


def main() -> None:
    expected = json.load(sys.stdin) or {}
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        os.environ["XDG_CONFIG_HOME"] = folder
        surface = observe(expected)
    print(json.dumps({subject: sorted(features) for subject, features in surface.items()}))


if __name__ == "__main__":
    main()
