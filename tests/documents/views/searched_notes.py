"""Notes with a searchable index, a model of that index, and random queries."""

from cluster.foundation.session.operations import Kind, Operation
from cluster.shard.reads.live_queries import LiveQueryRegistry
from tests.documents.conftest import Stage
from tests.shard.indexes.stored import StoredIndex, merge_pages

SOURCE = """
from moot import Aggregate, Command, Document, Principal, Record, anyone, field, measure, on, read

class Entry(Record):
    rank: int
    tags: list[str]
    text: str | None = field.private()
    members: list[Principal] = field.private()

class Note(Document):
    gate = anyone
    text: str = field.private("")

    @on.message
    def write(self, ctx: Command, text: str) -> None:
        self.text += text

    @read.export
    def entry(self) -> Entry:
        return Entry(0, [], self.text, [])

class Notes(Aggregate, source=Note.entry):
    gate = anyone
    mine = measure.index("rank", of="members", words="text", tags="tags", disclose=True)
    every = measure.index("rank", words="text", tags="tags", disclose=True)
    plain = measure.index("rank")
"""
WORDS = ["t", "te", "tea", "team", "steam", "cake", "чай"]
TAGS = ["tea", "Tea", "", "to\ndo"]
ANN, BEN = USERS = ["ann@acme", "ben@acme"]


class Shard(StoredIndex):
    """A leader's index, and the exports that it was given."""

    def __init__(self, source=SOURCE, **options):
        super().__init__(Stage(source, **options).program.aggregates["Notes"])
        self.entries = {}

    def put(self, key, entry):
        self.entries[key] = entry
        return super().put(key, entry)

    def wakes(self, index, change):
        """Return whether a change of an entry makes the leader repeat the last query, if that is live."""
        registry = LiveQueryRegistry()
        registry.add(("n1", 1), Operation(1, Kind.QUERY, "items", "", ANN, f"Notes.{index}"), self.read.reach)
        return bool(registry.note_change({"Notes": self.aggregate}, *change) + registry.take_affected())

    def fill(self, count, text, member=ANN):
        for rank in range(count):
            self.put(f"{member}{rank}", {"rank": rank, "tags": [], "text": text.format(rank), "members": [member]})

    def find(self, query, index="mine", who=ANN, between_steps=lambda: None):
        return merge_pages([self], index, query, who, between_steps)

    def model(self, query, index, who):
        def has(text, word):
            return any(each.startswith(word[:-1]) if word[-1] == "*" else each == word for each in (text or "").split())

        places = [
            (entry["rank"], key)
            for key, entry in self.entries.items()
            if entry and (index == "every" or who in entry["members"]) and entry["rank"] >= query["start"]
            if all(has(entry["text"], word) for word in query["where"]["text"].split())
            if set(query["where"]["tags"]) <= set(entry["tags"])
        ]
        return sorted(places, reverse=query["reverse"])


def some(source, values, most):
    return source.choices(values, k=source.randint(0, most))


def drawn_query(source):
    text = " ".join(some(source, WORDS, 2))
    where = {"text": text and text + source.choice(("", "*")), "tags": some(source, TAGS, source.choice((0, 2)))}
    return {"where": where, "start": source.randrange(2), "limit": source.randint(1, 4), "reverse": source.random() < 0.5}
