"""The steps of a project's scenario, which use only the CLI and the HTTP port of the release under test."""

import io
import json
import secrets
import socket
import time
from contextlib import closing, redirect_stdout, suppress
from http.client import HTTPConnection

from typer.main import get_command
from websockets.sync.client import connect

from cluster.cli.app import app

CLI = get_command(app)


def moot(*words):
    """The JSON output of a command. It runs in this process, because starting Python would cost more than most commands."""
    with redirect_stdout(io.StringIO()) as output, suppress(SystemExit):
        CLI.main([*words, "--json"])
    return json.loads(output.getvalue())


def error_of(output):
    return {"result": {"error": output["error"]["reason"]}} if "error" in output else {}


class Project:
    """A project on a real node."""

    def __init__(self, name, folder, http_port):
        self.name, self.folder, self.address = name, folder, ("127.0.0.1", http_port)
        self.host = f"{name}.localhost:{http_port}"
        self.spaces, self.is_served = [], False

    def deploy(self, at_host):
        output = moot("deploy", str(self.folder), *["--host", f"{self.name}.localhost"] * at_host)
        self.is_served |= bool(output.get("urls"))
        self.spaces = [row["space"] for row in moot("space", "list")["spaces"] if row["space"].startswith(self.name)]
        return {
            **error_of(output),
            "spaces": {space: self.describe(space, output.get("spaces", {}).get(space, {})) for space in self.spaces},
        }

    def describe(self, space, deployed):
        schema = moot("space", "show", space)["schema"]
        return {
            "class": [schema["document"], schema["version"], schema["onMissing"], sorted(schema["channels"])],
            "changed": deployed.get("changed"),
            "settings": {
                key: value for key, value in moot("space", "settings", space)["settings"].items() if value is not None
            },
        }

    def configure(self, space, assignment):
        words = ("space", "settings", space, "--set", assignment, "--reason", "test")
        output = moot(*words)
        if output.get("error", {}).get("reason") == "CONSENT_REQUIRED":
            output = moot(*words, "--drop-history")  # the upgrade step for scripts
        return error_of(output)

    def browse(self, paths):
        """The files at the project's host name, and what its page can read in each space."""
        if not self.is_served:
            return {}
        return {"files": {path: self.get(path) for path in paths}, "page": {space: self.read(space) for space in self.spaces}}

    def get(self, path):
        with closing(HTTPConnection(*self.address)) as connection:
            connection.request("GET", f"/{path}", headers={"Host": self.host})
            response = connection.getresponse()
            return [response.getheader("Content-Type"), response.read().decode()] if response.status == 200 else response.status

    def read(self, space):
        request = {
            "open": {"session": f"{int(time.time() * 1000):012x}70008000{secrets.token_hex(6)}"},  # a UUIDv7
            "metadata": {"moot-principal": "ann@acme"},
            "operations": [{"id": 1, "document": {"space": space, "key": "k"}, "read": {}}],
        }
        link = socket.create_connection(self.address)
        with connect(f"ws://{self.host}/-/session", sock=link, origin=f"http://{self.host}", subprotocols=["moot.v1"]) as page:
            page.send(json.dumps(request))
            reply = next(event["reply"] for frame in page for event in json.loads(frame).get("events", []))
        return reply["error"]["reason"] if "error" in reply else "readable"


def observe_project(scenario, folder, http_port):
    """Yield the observations of each step."""
    project = Project(scenario.name, folder, http_port)
    for verb, *arguments in scenario.steps:
        yield getattr(project, verb)(*arguments)
