"""Applies each write to both the cluster and SQLite, and compares what they answer."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from itertools import combinations, count, islice

import msgspec

from cluster.foundation.session.operations import Kind
from tests.queries.consumers import LiveQuery, Mirror
from tests.queries.model import comparable
from tests.queries.notes import INDEXES, KEYS, SCOPED, Query, draw_code, draw_note, draw_query
from tests.queries.sites import SPACE

EXTRA_CHECKS_MAX = 200
LIVE_PAGES = 3
LIVE_WITHIN_MS = 5_000
"""The virtual time in which a live query must catch up, which may include an election."""


class Driver:
    """The clients of one run. It prints its steps, which pytest shows after a failure.

    notes: the notes that exist, by key.
    unerased: the keys that have a history, including those of deleted notes.
    published: the keys that a public index has ever shown.
    seen: how often each kind of comparison had something to compare.
    """

    def __init__(self, random, site, model):
        self.random, self.site, self.model = random, site, model
        self.notes = {}
        self.unerased = set()
        self.published = set()
        self.seen = Counter()
        self.code = draw_code(random)
        self.log("deploy", self.code)
        site.create_teams(self.code)
        site.deploy(self.code)
        self.connect()

    def connect(self):
        """Start new consumers."""
        self.mirrors = [Mirror(self.site, public=public) for public in (False, True)]
        self.live = [LiveQuery(self.site, Query())]
        self.live_scoped = []
        self.live_ranked = []

    def log(self, *step):
        print(f"{self.site.world.now_ms:8.0f} ms", *step)

    def draw_query(self):
        """Draw a query for a page, and prefer one that has rows."""
        name = self.random.choice(self.code.indexes)
        query = draw_query(self.random, name)
        return query if self.model.result(self.code, query)["rows"] else draw_query(self.random, name)

    def draw_ranked(self):
        """Draw a ranked search, and prefer one with many matches."""
        names = [name for name in self.code.indexes if INDEXES[name].ranked]
        drawn = (draw_query(self.random, self.random.choice(names)) for _ in count())
        return max(islice((each for each in drawn if each.is_ranked), 4), key=lambda query: len(self.matches(query)))

    def matches(self, query):
        """The keys on all pages of a query, in order."""
        return [row["document"] for row in self.model.result(self.code, query.asking(limit=len(KEYS)))["rows"]]

    def draw_scoped(self):
        return draw_query(self.random, self.random.choice(self.code.scoped))

    def draw_edit(self, key):
        """Draw a note's next value, which often differs in one field only."""
        note = draw_note(self.random, key)
        if key in self.notes and self.random.random() < 0.5:
            name = self.random.choice(list(note))
            return self.notes[key] | {name: note[name]}
        return note

    # -- writes ------------------------------------------------------------------------------------------------------

    def write(self, times=1):
        """Create, edit, delete or erase random notes."""
        for key in self.random.choices(KEYS, k=times):
            (action,) = self.random.choices((self.put, self.delete, self.erase), (16, 3, 1))
            (action if key in self.notes else self.put)(key)

    def put(self, key, note=None):
        note = note or self.draw_edit(key)
        self.log("put", key, note)
        if key not in self.notes:
            created = self.site.client.insist(Kind.CREATE, key, space=SPACE)
            assert created.failure is None or created.failure.reason == "DOCUMENT_EXISTS", created.failure
        self.site.client.result(Kind.SEND, key, "put", note, space=SPACE)
        self._record(key, note)

    def start_put(self, key, note):
        self.log("start to put", key, note)
        return self.site.client.submit(Kind.SEND, key, "put", note, space=SPACE)

    def delete(self, key):
        self.log("delete", key)
        self.site.client.result(Kind.DELETE, key, space=SPACE)
        self._record(key, None)

    def erase(self, key):
        self.log("erase", key)
        self.site.client.result(Kind.ERASE, key, "", {"reason": "on request"}, space=SPACE)
        self._record(key, None)
        self.unerased.remove(key)
        for mirror in self.mirrors:
            mirror.may_miss_purge |= self.site.purges

    def _record(self, key, note):
        self.model.put(key, note)
        self.published.update(self.model.feed(self.code, public=True))
        if note is None:
            self.notes.pop(key, None)
        else:
            self.notes[key] = note
            self.unerased.add(key)

    def deploy(self, code):
        self.log("deploy", code)
        for queries in (self.live, self.live_scoped, self.live_ranked):
            for live in [each for each in queries if each.query.index not in ("", *code.declared)]:
                queries.remove(live)
                live.close()
        self.site.deploy(code)
        for mirror in self.mirrors:
            mirror.redeployed |= code != replace(self.code, revision=code.revision)
        self.code = code
        self.published.update(self.model.feed(code, public=True))

    # -- comparisons -------------------------------------------------------------------------------------------------

    def check(self):
        """Make every kind of comparison. The order is random, so that each kind is sometimes the first after a fault."""
        checks = [
            self.check_everything,
            self.check_paging,
            self.check_ranking,
            self.check_race,
            self.check_feeds,
            self.check_live,
        ]
        for check in self.random.sample(checks, len(checks)):
            check()

    def check_unseen(self):
        """Repeat each kind of comparison that has had nothing to compare yet."""
        for check, kinds in (
            (self.check_everything, {"where", "start", "stop", "reverse", "text", "words", "prefix", "labels", "team"}),
            (self.check_paging, {"after"}),
            (self.check_ranking, {"ranked after", "promotion"}),
            (self.check_race, {"race"}),
            (self.check_feeds, {"removal in the full feed", "removal in the public feed"}),
            (self.check_live, {"live page", "live measures", "live scoped measure"}),
        ):
            for _ in range(EXTRA_CHECKS_MAX):
                if not (unseen := kinds - set(+self.seen)):
                    break
                self.write()
                check()
            assert not unseen

    def check_result(self, query, after=None):
        result = self.site.ask(query)
        assert comparable(result) == self.model.result(self.code, query, after), query
        assert result["complete"], query
        assert not result.get("left_out"), query
        if result.get("rows"):
            where = query.page["where"]
            self.seen.update(name for name in ("start", "stop", "reverse", "after") if query.page.get(name))
            self.seen.update(name if name in ("text", "words", "labels", "team") else "where" for name in where)
            self.seen["prefix"] += query.words.endswith("*")
            self.seen["ranked after"] += query.is_ranked and after is not None
        return result

    def check_everything(self):
        """Compare the measures, each scoped one for some team, all rows of one index, and a few random pages."""
        self.check_result(Query())
        for name in self.code.scoped:
            self.check_result(draw_query(self.random, name))
        drawn = self.draw_query()
        scope = {name: value for name, value in drawn.page["where"].items() if name == "team"}
        whole = replace(drawn, page={"where": scope, "reverse": False, "limit": len(KEYS)})
        for query in [whole, *(self.draw_query() for _ in range(4))]:
            self.check_result(query)

    def check_paging(self, query=None):
        """Each page continues after the last row of the previous one, even if that row has moved."""
        query = query or self.draw_query()
        page = self.check_result(query)
        while page["next"]:
            last = self.model.place(query, page["rows"][-1])
            if self.random.random() < 0.2:
                self.put(self.random.choice([last["document"], self.random.choice(KEYS)]))
            page = self.check_result(query.asking(after=page["next"], limit=self.random.randint(1, 8)), last)

    def check_ranking(self):
        """Page through a ranked search. Then its worst match repeats the words, and a live page must follow."""
        query = self.draw_ranked()
        if len(self.live_ranked) >= LIVE_PAGES:
            self.live_ranked.pop(0).close()
        self.live_ranked.append(live := LiveQuery(self.site, query))
        self.check_paging(query)
        self._await_result(live)
        if not (before := self.matches(query)):
            return

        key = before[-1]
        repeated = f" {query.words.rstrip('*')}" * self.random.randint(1, 9)
        if "hush" not in repeated:  # no note may have the secret of another
            self.put(key, self.notes[key] | {"text": self.notes[key]["text"] + repeated})
            self._await_result(live)
            self.seen["promotion"] += self.matches(query).index(key) < min(before.index(key), query.page["limit"])

    def check_race(self):
        """A query reflects the writes that were acknowledged before it began, and each other one wholly or not at all."""
        client = self.site.client
        (draw,) = self.random.choices((Query, self.draw_scoped, self.draw_query, self.draw_ranked), (3, 2, 6, 2))
        query = draw()
        found = [row["document"] for row in self.model.result(self.code, query).get("rows", ())]
        writes = {key: self.draw_edit(key) for key in self.random.sample(found + self.random.sample(list(self.notes), 3), 3)}
        sent, asked = {}, {}
        for key in [*writes, None]:
            done = {each for each, number in sent.items() if number in client.replies and not client.reply_to(number).failure}
            asked[client.submit(Kind.QUERY, "", query.name, query.page or b"", space=SPACE, principal=query.who)] = done
            if key is not None:
                sent[key] = self.start_put(key, writes[key])
                self.site.world.run(self.random.randrange(6))

        outcomes = []
        for applied in (each for size in range(len(writes) + 1) for each in combinations(writes, size)):
            with self.model.supposing((key, writes[key]) for key in applied):
                outcomes.append((set(applied), self.model.result(self.code, query)))

        for number, done in asked.items():
            reply = client.reply_to(number)
            if reply.failure is not None:
                assert reply.failure.retryable, reply.failure
                continue
            allowed = [result for applied, result in outcomes if done <= applied]
            assert comparable(msgspec.json.decode(reply.payload)) in allowed, query
            self.seen["race"] += allowed[0] != allowed[-1]

        for key, number in sent.items():
            if client.reply_to(number).failure is None:
                self._record(key, writes[key])
            else:
                self.put(key, writes[key])

    def check_feeds(self):
        for mirror in self.mirrors:
            name = "public feed" if mirror.public else "full feed"
            before, resumed = set(mirror.copy), mirror.catch_up()
            assert mirror.copy == self.model.feed(self.code, public=mirror.public), name
            assert not mirror.public or mirror.named <= self.published, "the public feed names no hidden document"
            self.seen[f"removal in the {name}"] += resumed and not before <= set(mirror.copy)

    def check_live(self):
        """Every live query reaches the current result. The oldest page is then replaced."""
        for live in self.live + self.live_scoped + self.live_ranked:
            patches = live.patches
            self._await_result(live)
            kind = "scoped measure" if live.query.index in SCOPED else "page" if live.query.index else "measures"
            self.seen[f"live {kind}"] += live.patches > patches

        if len(self.live) > LIVE_PAGES:
            self.live.pop(1).close()
        self.live.append(LiveQuery(self.site, self.draw_query()))
        if len(self.live_scoped) >= LIVE_PAGES:
            self.live_scoped.pop(0).close()
        self.live_scoped.append(LiveQuery(self.site, self.draw_scoped()))

    def _await_result(self, live):
        world = self.site.world
        expected = self.model.result(self.code, live.query)
        deadline_ms = world.now_ms + LIVE_WITHIN_MS
        while live.read() != expected and world.now_ms < deadline_ms:
            world.run(10)
        assert live.read() == expected, f"live {live.query}"

    def check_upgrading(self, old, intact):
        """Compare each query while some notes may still run the `old` code, and return whether the upgrades have ended.

        intact: the indexes and scoped measures that must have all notes meanwhile. Others may omit some until complete.
        """
        old = replace(old, shows_labels=old.shows_labels and self.code.shows_labels)
        complete = True
        pages = [draw_query(self.random, name).asking(limit=len(KEYS)) for name in self.code.indexes]
        for query in [Query(), *pages, *(draw_query(self.random, name) for name in self.code.scoped)]:
            result, expected = self.site.ask(query), self.model.result(self.code, query)
            complete &= result["complete"]
            if result["complete"] or query.index in intact:
                assert comparable(result) == expected, query
            elif query in pages:
                rows, allowed = result["rows"], expected["rows"] + self.model.result(old, query)["rows"]
                assert [row for row in rows if row not in allowed] == [], query
                assert len({row["document"] for row in rows}) == len(rows), query
        return complete
