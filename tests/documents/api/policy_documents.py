"""Documents with access policies."""

from __future__ import annotations

import json

from cluster.documents.deploy.bundle import FORMAT
from cluster.documents.http.requests import Request, encode_request
from cluster.documents.runtime import HTTP_CHANNEL, Code, Invocation, Outcome
from cluster.errors import PermissionDenied
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded

PEOPLE = ("ann", "bob", "cat")
IMPORTS = """
from moot import Aggregate, Command, Document, Event, Presence, Principal, Record, Table, Tally
from moot import anyone, field, measure, on, read
"""


def policy(admitted: str, name: str = "may", decorator: str = "@read.policy") -> str:
    """A method that admits the people with these names."""
    return f"    {decorator}\n    def {name}(self, who: Principal) -> bool:\n        return who.agent in {admitted.split()}\n"


class Subject:
    """A new document of the class `Sub`."""

    def __init__(self, source: str, format: int = FORMAT) -> None:
        self.program = loaded(source, entry="document:Sub", format=format)
        self.instance = self.program.new(DocumentId("space", "key"))
        self.index = 0
        self.created = self.run("", "ann")
        assert self.created.code is Code.OK, self.created.error

    def run(self, channel: str, name: str, payload: bytes = b"{}") -> Outcome:
        self.index += 1
        payload = self.program.check(channel, payload)
        return self.instance.run(Invocation(channel, payload, Principal(name, "acme"), 0, bytes(32), self.index))

    def view(self, name: str) -> dict[str, object]:
        return dict(json.loads(self.instance.view(Principal(name, "acme"))))

    def admits(self, place: str, name: str) -> bool:
        who = Principal(name, "acme")
        match place:
            case "field":
                return "text" in self.view(name)
            case "presence":
                return self.instance.presence.sees_presence(who)
            case "export":
                return self.instance.exported("card", who) is not None
            case "event":
                (event,) = self.created.emitted
                return event.admits is None or event.admits(who)
            case "get":
                try:
                    return bool(self.instance.respond(who, encode_request(Request("GET", "/read"))))
                except PermissionDenied:
                    return False
            case "post":
                return self.run(HTTP_CHANNEL, name, encode_request(Request("POST", "/write"))).code is Code.OK
        return self.run({"allow": "quote", "add": "likes"}[place], name).code is Code.OK

    def admitted(self, *places: str) -> dict[str, str]:
        return {place: " ".join(name for name in PEOPLE if self.admits(place, name)) for place in places}
