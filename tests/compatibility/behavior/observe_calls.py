"""The steps of a document's scenario, which use only the public test kit of the release under test."""

import sys
from datetime import timedelta

from moot import Blob, Refused
from moot.errors import ClusterError
from moot.simulate import load

from tests.compatibility.behavior.generate_bases import ASSISTANT, COMPACTOR
from tests.compatibility.behavior.generate_document import USERS

PRINCIPALS = sorted({*USERS, ASSISTANT, COMPACTOR})


def attempt(function, *arguments):
    """The outcome of a call. Programs depend on the type of an error, whose wording may improve."""
    try:
        return {"value": function(*arguments)}
    except Refused as refusal:
        return {"refusal": type(refusal).__name__}
    except ClusterError as error:
        return {"error": str(error.reason)}


class Calls:
    """A simulated document and its visitors."""

    def create(self, path):
        self.main = load(f"{path}:Main")
        self.document = self.main.simulate(by=USERS[0])
        self.visitors = {who: self.document.visitor(who) for who in PRINCIPALS}
        self.screens = {}

    def look(self):
        """What each principal sees now."""
        return {
            "view": {who: attempt(self.visitors[who].view) for who in USERS[1:]},
            "watch": {who: {"view": screen.view, "ended": bool(screen.ended)} for who, screen in self.screens.items()},
            "asks": {who: attempt(self.asks, who) for who in PRINCIPALS},
        }

    def asks(self, who):
        return [[ask.request, str(ask.deadline)] for ask in self.visitors[who].asks()]

    def send(self, who, message, parameters):
        return self.visitors[who].send(message, parameters)

    def watch(self, who):
        self.screens[who] = self.visitors[who].watch()

    def answer(self, who, value):
        return [ask.answer(value) for ask in self.visitors[who].asks()[:1]]

    def refuse(self, who):
        return [ask.refuse("declined") for ask in self.visitors[who].asks()[:1]]

    def find(self, who):
        found = self.document.find("Listing.rows", by=who)
        return {"rows": found.rows, "complete": found.complete}

    def aggregate(self, who):
        counted = self.document.aggregate("Listing", by=who)
        return {"measures": counted.value, "documents": counted.documents, "complete": counted.complete}

    def advance(self, seconds):
        self.document.advance(timedelta(seconds=seconds))

    def restart(self):
        self.document.restart()

    def add_source(self):
        self.source = self.document.beside(sys.modules[self.main.__module__].Source, key="source")

    def rename_source(self, text):
        return self.source.visitor(USERS[0]).rename(text=text)

    def part(self):
        self.document.part(self.source)

    def join(self):
        self.document.join()

    def reply(self, message, parameters):
        return self.send(ASSISTANT, message, {"attempt": self.visitors[ASSISTANT].view()["reply_attempt"], **parameters})

    def decide(self, who, approved):
        shown = self.visitors[ASSISTANT].view()["reply_attempt"]
        return self.send(who, "decide", {"approval": "a", "approved": approved, "attempt": shown})

    def push(self, who, size):
        return self.visitors[who].push(data="A" * size)

    def compact(self, who, through):
        return self.visitors[who].compact(through=through, snapshot=Blob(b"snapshot", "application/octet-stream"))


def observe_calls(scenario, folder):
    """Yield the observations of each step. If the release rejects the code, that is the outcome of every step."""
    calls = Calls()
    created = attempt(calls.create, folder / f"{scenario.name}.py")
    for verb, *arguments in scenario.steps:
        yield {"result": attempt(getattr(calls, verb), *arguments), **calls.look()} if "value" in created else {"load": created}
