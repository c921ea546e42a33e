"""Plants unique words in a document, and erases them in one of the ways that the manual offers."""

from __future__ import annotations

from enum import Enum
from pathlib import Path

from cluster.documents.deploy import bundle
from cluster.foundation.session.claims import IDENTIFY_CHANNEL, encode_claims
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId
from cluster.shard.model.purge_summary import hash_of
from cluster.shard.storage.files import PART_BYTES
from tests.erasure.words import Word

BUNDLE = bundle.from_source(Path(__file__).with_name("patient.py").read_text()).encode()
FAR_FUTURE_MS = 2**47
FILE_BYTES = PART_BYTES + 1
"""Too large to be stored inside a document."""


class Fate(Enum):
    KEPT = "kept"
    ERASED = "erased"
    HISTORY_ERASED = "history erased"
    SPACE_DELETED = "space deleted"


class Subject:
    """A document with the words that were planted in it.

    fate: whether and how it was erased.
    is_created: if false, the document has only a refused creation.
    """

    def __init__(self, random, world, space, *, is_created=True):
        self._random = random
        self._world = world
        self.space = space
        self.words = []
        self.fate = Fate.KEPT
        key = self._draw("key")
        self.key = key.text
        key.add_digests(f"{space}/{self.key}".encode())
        key.add_digests(f"{space}\0{self.key}".encode())
        key.add_form("marker", hash_of(world.cluster_id.hex(), DocumentId(space, self.key)))
        self.is_created = is_created
        if not is_created or random.random() < 0.5:
            self.refuse_creation()
        if is_created:
            self._call(Kind.CREATE)
            self.repair()  # later, it would remove the digests of claims

    def _draw(self, use):
        self.words.append(Word.draw(self._random, use))
        return self.words[-1]

    def _draw_principal(self, use):
        word = self._draw(use)
        word.add_digests(f"{word.text}@acme".encode())
        return f"{word.text}@acme"

    def _client(self):
        return self._world.client(self._random.choice(self._world.running).name)

    def _call(self, kind, channel="", payload=None, *, refused="", **more):
        reply = self._client().insist(kind, self.key, channel, payload, space=self.space, **more)
        assert (reply.failure.reason if reply.failure else "") == refused, reply.failure

    # -- planting ----------------------------------------------------------------------------------------------------

    @property
    def plantings(self):
        if not self.is_created:
            return [self.refuse_creation]
        writes = [self.write_field, self.write_index, self.edit_text, self.attach_file]
        return [*writes, self.start_flow, self.fail_alarm, self.identify, self.refuse_stranger]

    def refuse_creation(self):
        payload = {"objection": self._draw("refused argument").text}
        self._call(Kind.CREATE, "", payload, principal=self._draw_principal("refused creator"), refused="HANDLER_REFUSED")

    def edit_text(self):
        self._call(Kind.SEND, "type", {"text": self._draw("text").text})

    def repair(self):
        patch = [{"op": "add", "path": "/notes/patched", "value": self._draw("patch").text}]
        self._call(Kind.REPAIR, "", {"patch": patch, "reason": self._draw("repair's reason").text})

    def start_flow(self):
        payload = {"question": self._draw("ask").text, "guess": self._draw("flow variable").text}
        self._call(Kind.SEND, "consult", payload | {"doctor": self._draw_principal("asked principal")})

    def write_field(self):
        """The text is also the response, which the document stores for retries."""
        payload = {"name": self._draw("dictionary key").text, "text": self._draw("field").text}
        sender = self._draw_principal("sender")
        self._call(Kind.SEND, "note", payload, principal=sender, session=self._random.randbytes(16))

    def write_index(self):
        payload = {name: self._draw(f"indexed {name}").text for name in ("address", "text", "tag")}
        self._call(Kind.SEND, "enter", payload | {"member": self._draw_principal("indexed principal")})

    def attach_file(self):
        word = self._draw("file")
        data = word.text.encode().ljust(FILE_BYTES)
        word.add_digests(data)
        upload = self._random.randbytes(16).hex()
        client = self._client()
        for index, part in ((-1, b""), (0, data[:PART_BYTES]), (PART_BYTES, data[PART_BYTES:]), (len(data), b"")):
            stored = client.result(Kind.UPLOAD, self.key, upload, part, credit=len(data), index=index, space=self.space)
        self._call(Kind.SEND, "attach", {"scan": stored | {"media_type": "text/plain", "upload": upload}})

    def fail_alarm(self):
        text = self._draw("alarm argument").text
        self._call(Kind.SEND, "remind", {"text": text})
        self._world.run_until(lambda: any(text in each.traceback for node in self._world.running for each in node.failures))

    def identify(self):
        self._present_claims("member", ["invited"])

    def refuse_stranger(self):
        self._present_claims("stranger", [], refused="PERMISSION_DENIED")

    def _present_claims(self, user, groups, refused=""):
        claim = self._draw(f"{user}'s claim")
        claims = encode_claims(f"{claim.text}@example.com", groups, 1, FAR_FUTURE_MS)
        claim.add_digests(claims)
        self._call(Kind.SEND, IDENTIFY_CHANNEL, claims, principal=self._draw_principal(user), refused=refused)

    # -- erasing -----------------------------------------------------------------------------------------------------

    def erase(self):
        if self.is_created and self._random.random() < 0.3:
            self._call(Kind.DELETE)
        self._call(Kind.ERASE, "", {"reason": self._draw("reason").text})
        self.fate = Fate.ERASED

    def erase_history(self):
        self._call(Kind.SEND, "forget")
        self._call(Kind.ERASE, "", {"reason": self._draw("reason").text, "history": True})
        self.fate = Fate.HISTORY_ERASED

    def delete_space(self):
        self._world.tell_system("delete_space", {"space": self.space})
        self.fate = Fate.SPACE_DELETED
